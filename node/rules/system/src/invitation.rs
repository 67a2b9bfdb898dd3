//! The record of an invitation or reset link, and how restores, offboarding and the response to a leak treat that
//! record. `conclave-teams` creates and accepts invitations.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::token::TokenEntry;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{Credential, CredentialType, Maker, Tracking, Visit};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::{Merge, end_rolled_back};
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Barrier, Context, Error, Mount, Operation, Stored, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

/// The prefix of codes, by which scanners recognise them.
pub const CODE_PREFIX: &str = "cvi.";
const ID_CHARS: usize = 32;
/// How long the record outlasts the link, to tell a late visitor what has become of it.
const KEPT_MS: u64 = 7 * DAY_MS;

pub const RECORDS: RecordType =
    RecordType::new(Kind::Invitation, "invitations", Class::Credential(None, Merge::Intersection));

pub const INVITATION: CredentialType = CredentialType {
    name: "invitation",
    issued_at: &[(Operation::Write, "sys/invitations"), (Operation::Write, "identity/reset/{path}")],
    tracking: Tracking::Stored {
        each: |ctx, _, _, visit| {
            Invitation::each(ctx, |invitation| {
                if invitation.is_pending(ctx.now_ms) { visit(invitation.describe(ctx)) } else { Ok(()) }
            })
        },
        find,
        end: |ctx, txn, _, all| {
            all.iter().try_for_each(|invitation| Invitation::delete(ctx, txn, &invitation.id))
        },
    },
};

#[derive(Clone, Serialize, Deserialize)]
pub struct Invitation {
    /// A keyed hash of the code, which is not stored.
    pub id: String,
    /// The name of the user and the entity that will be created.
    pub name: String,
    /// The uuid of the login mount.
    pub mount_uuid: String,
    /// The IDs of the projects, by their names. An administrator is invited to none.
    pub projects: BTreeMap<String, String>,
    pub role: String,
    /// The group IDs of the teams, by the teams' names. Since format 10.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub teams: BTreeMap<String, String>,
    /// The entities that will be the invited person's sponsors. Empty if an administrator has made the invitation.
    pub sponsors: BTreeSet<String>,
    pub maker: Maker,
    /// The maker's token and its keyed hash, from which their present rights are worked out.
    pub token: TokenEntry,
    pub token_hash: String,
    /// Unix milliseconds of the cluster's time.
    pub created_ms: u64,
    pub expires_ms: u64,
    pub accepted_ms: Option<u64>,
    /// Set for a reset link, which creates no account but gives an existing one a new password and second
    /// factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<Reset>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Reset {
    pub entity_id: String,
    /// The entity's `not_before_ms` when the link was made. A later reset raises it, and no restore lowers
    /// it, so only the newest link works.
    pub not_before_ms: u64,
}

impl Invitation {
    pub fn id_of(barrier: &Barrier, code: &str) -> String {
        barrier.token_hash(code.as_bytes()).chars().take(ID_CHARS).collect()
    }

    pub fn key(barrier: &Barrier, id: &str) -> Vec<u8> {
        barrier.key(Kind::Invitation, [id])
    }

    pub fn load(ctx: &Context<'_>, id: &str) -> Result<Option<Stored<Self>>, Error> {
        stored::load(ctx.view, ctx.barrier, &Self::key(ctx.barrier, id), ctx.now_ms)
    }

    pub fn each(ctx: &Context<'_>, visit: impl FnMut(Self) -> Result<(), Error>) -> Result<(), Error> {
        stored::each(ctx.view, ctx.barrier, Kind::Invitation, ctx.now_ms, visit)
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let key = Self::key(ctx.barrier, &self.id);
        stored::put(ctx, txn, &key, &self.id, self, self.expires_ms + KEPT_MS)
    }

    /// Deletes an invitation. The transaction conflicts if the invitation is accepted meanwhile.
    pub fn delete(ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<(), Error> {
        let key = Self::key(ctx.barrier, id);
        txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
        end_rolled_back(ctx.view, txn, &key)?;
        txn.delete(key);
        Ok(())
    }

    pub fn is_for_administrator(&self) -> bool {
        self.projects.is_empty() && self.teams.is_empty() && self.reset.is_none()
    }

    pub fn is_pending(&self, now_ms: u64) -> bool {
        self.accepted_ms.is_none() && now_ms < self.expires_ms
    }

    /// Describes the invitation as a credential. Its maker counts as its holder too: they know the link, so
    /// it ends with their offboarding.
    fn describe(&self, ctx: &Context<'_>) -> Credential {
        Credential {
            id: self.id.clone(),
            description: match self.reset {
                Some(_) => format!("reset link for {}", self.name),
                None => format!("{} as {}", self.name, self.role),
            },
            holder: self.token.entity_id.clone(),
            maker: self.maker.clone(),
            issued_ms: self.created_ms,
            expires_ms: self.expires_ms,
            is_revoked: !self.is_pending(ctx.now_ms),
            ..Credential::default()
        }
    }
}

fn find(ctx: &Context<'_>, _: &Mount, text: &str, visit: Visit<'_>) -> Result<(), Error> {
    let id =
        if text.starts_with(CODE_PREFIX) { Invitation::id_of(ctx.barrier, text) } else { text.to_owned() };
    let found = if id.len() == ID_CHARS { Invitation::load(ctx, &id)? } else { None };
    found.map_or(Ok(()), |found| visit(found.value.describe(ctx)))
}
