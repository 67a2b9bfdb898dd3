//! Repeats a revocation of the old site. A revocation grants nothing, so it needs no operator's approval.
//!
//! Only the node's log reports it, not the audit log. Credentials that may merely have expired, protected users and the
//! last administrator are skipped.

use conclave_access::identity::{self, timed};
use conclave_access::method::LoginMethods;
use conclave_access::policy::Acl;
use conclave_access::review::offboard::Person;
use conclave_access::review::{Review, lock_out};
use conclave_access::token::credentials::{TOKEN, root_token};
use conclave_kernel::backend::{RecordTypes, endpoint};
use conclave_kernel::credential::{CredentialType, Selection};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, MountTable, Operation, PlanOutcome, Query, Request};
use conclave_proto::log::Txn;
use serde_json::Map;

use crate::credentials::{self, Credentials, Found};
use crate::offboard;
use crate::undo::{Realm, Tracker, VersionCause};

pub enum Replay {
    End(Box<Found>),
    /// Ends the root token with this hash.
    EndRootToken(String),
    /// Ends everything that was made with the credential of this ID, also at this site.
    EndLeaked(String),
    EndTimedAccess(String),
    Offboard {
        entity_id: String,
        revokes_created: bool,
    },
    DisableEntity(String),
    /// Deletes a user or an AppRole.
    DeleteLogin {
        mount_uuid: String,
        path: String,
    },
}

impl Replay {
    /// Plans the next step of the revocation. If more steps are needed, the next comparison lists it again.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the revocation needs an operator, such as for a user that is protected.
    pub fn plan(
        &self,
        ctx: &mut Context<'_>,
        types: RecordTypes,
        methods: LoginMethods,
        grants: &'static [CredentialType],
    ) -> Result<Txn, Error> {
        let mounts = &MountTable::load(ctx.view, ctx.barrier)?;
        let review = Review { acl: &Acl::root(), mounts, methods };
        let all = Credentials { engines: types.engines, methods, mounts, grants };
        let txn = self.plan_step(ctx, types, review, all)?;

        // The old site may have appointed another administrator first, in a write that is lost too.
        if lock_out::leaves_no_administrator(ctx, review, &txn)? {
            return Err(Error::invalid("it would take away the last administrator"));
        }
        Ok(txn)
    }

    fn plan_step(
        &self,
        ctx: &mut Context<'_>,
        types: RecordTypes,
        review: Review<'_>,
        all: Credentials<'_>,
    ) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        match self {
            Self::End(found) => {
                if let Some(mount) = super::same_mount(all.mounts, &found.mount) {
                    credentials::end(
                        ctx,
                        &mut txn,
                        &[Found { mount: mount.clone(), ..Found::clone(found) }],
                    )?;
                }
            }
            Self::EndRootToken(hash) => {
                let mount = all.mounts.token_mount().clone();
                let found =
                    root_token(ctx, hash)?.map(|credential| Found { kind: &TOKEN, mount, credential });
                credentials::end(ctx, &mut txn, found.as_slice())?;
            }
            Self::EndLeaked(id) => {
                let made =
                    all.survey(ctx, &Selection { makers: [id.clone()].into(), ..Selection::default() })?.made;
                credentials::end(ctx, &mut txn, &made.first)?;
                if made.total() == 0 {
                    credentials::revoke_unstored(ctx, &mut txn, id)?;
                }
            }
            Self::EndTimedAccess(id) => txn.delete(timed::key(ctx.barrier, id)),
            Self::Offboard { entity_id, revokes_created } => {
                let person = Person::find(ctx, review, entity_id, None)?;
                (txn, _) = offboard::plan(ctx, all, &person, *revokes_created)?;
            }
            Self::DisableEntity(id) => {
                if let Some(entity) = identity::entity(ctx, id)? {
                    identity::plan_disable(ctx, &mut txn, &entity)?;
                }
            }
            Self::DeleteLogin { mount_uuid, path } => {
                let mount =
                    all.mounts.iter().find(|mount| mount.uuid() == mount_uuid).ok_or(Error::NotFound)?;
                let method = all.methods.of(mount).ok_or(Error::NotFound)?;
                let (query, body) = (Query::default(), Map::new());
                let request = Request::new(Operation::Delete, path, &query, &body);
                let PlanOutcome::Ready(plan) = endpoint::route(method.endpoints(), ctx, mount, &request)?
                else {
                    return Err(Error::Unsupported);
                };
                txn = plan.txn;

                let realm = Realm { types, table: all.mounts, mount: Some(mount) };
                let author = Requester { display_name: "the old site", ..Requester::default() };
                Tracker { realm, path, query: &query, author, cause: VersionCause::Write }
                    .track(ctx, &mut txn)?;
            }
        }
        Ok(txn)
    }
}
