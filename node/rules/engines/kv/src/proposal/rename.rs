//! Renames a key, and rewrites the secrets that refer to it or inherit it. Their readers get the same values
//! as before.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use conclave_access::review::preview::{Preview, append_step};
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::mount::is_at_or_below;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_proto::log::Txn;

use super::{Action, BYTES_PER_STEP, Edit, Proposal, key_labels};
use crate::references::{Referrers, Rights};
use crate::rights::{self, Place};
use crate::store::Secret;
use crate::v2::reference_target::present_path;
use crate::v2::value::Value;
use crate::v2::{Author, Slot, data, rotation};
use crate::{reference_syntax, whole};

const TOO_LARGE: &str = "this key has too many references to update in one change: add the new key, change \
    the secrets that refer to it, and then remove the old key";

#[derive(Clone)]
pub struct RenamedKey {
    /// The secret's path as `kv get` takes it.
    pub secret: String,
    pub from: String,
    pub to: String,
}

/// The outcome of rewriting the secrets that use renamed keys.
#[derive(Default)]
pub struct Followed {
    /// The renamed keys, including those of secrets that inherit them.
    pub keys: Vec<RenamedKey>,
    pub updated: BTreeSet<String>,
    /// The referrers that were not rewritten, and so still use the key's old name. The caller may have no right to know
    /// them.
    pub skipped: BTreeSet<String>,
}

impl Edit {
    pub(super) fn renamed_key(&self, mount: &str) -> Option<RenamedKey> {
        (self.action == Action::Rename).then(|| RenamedKey {
            secret: [mount, &self.path].concat(),
            from: self.removed.concat(),
            to: self.added.concat(),
        })
    }
}

impl RenamedKey {
    /// Renames the key in a value and in its references, or returns `None` if nothing changes. `has_key` says
    /// that the value belongs to the key's secret, or inherits from it.
    pub(super) fn apply(
        &self,
        table: &MountTable,
        value: &Value,
        has_key: bool,
    ) -> Result<Option<Value>, Error> {
        let mut fields = value.fields(false)?;
        let mut is_changed = value.has_references
            && reference_syntax::rewrite(&mut fields.0, &mut |reference| {
                let (path, names_secret) = match reference.path {
                    "" => ("", has_key),
                    path => (self.secret.as_str(), present_path(table, path) == self.secret),
                };
                (names_secret && reference.field == self.from).then(|| [path, &self.to].join("#"))
            });

        if has_key
            && let Some(members) = fields.0.as_object_mut()
            && let Some(moved) = members.remove(&self.from)
        {
            members.insert(self.to.clone(), moved);
            is_changed = true;
        }
        Ok(is_changed.then(|| value.with_fields(JsonText::of(&fields.0).into_bytes())))
    }
}

impl Proposal {
    /// Rewrites each referrer of a renamed key, if the caller may write that referrer. The writes are added to `txn`,
    /// which must already contain this proposal. The proposal's approval also covers the referrers in `folder`.
    pub fn follow_renames(
        &mut self,
        ctx: &mut Context<'_>,
        rights: &Rights<'_>,
        requester: Requester<'_>,
        folder: &str,
        txn: &mut Txn,
    ) -> Result<Followed, Error> {
        let mut to_follow: Vec<_> =
            self.edits.iter().filter_map(|edit| edit.renamed_key(&self.mount)).collect();
        let mut rewriter = Rewriter {
            rights,
            folder,
            author: Author::from_requester(requester),
            proposal: self,
            followed: Followed::default(),
        };

        // This loop ends, because a secret that inherits in a circle could not have been written.
        while let Some(key) = to_follow.pop() {
            let preview = Preview::new(ctx.view, &txn.writes, None);
            let after = &mut Context { view: &preview, rng: &mut *ctx.rng, ..*ctx };
            let mut referrers = BTreeMap::new();
            Referrers::load(after, rights.table)?.each(after, (&key.secret, false), |referrer, _| {
                referrers.insert(referrer.shown(), referrer);
                Ok(ControlFlow::Continue(()))
            })?;

            let mut step = Txn::default();
            for referrer in referrers.values() {
                to_follow.extend(rewriter.rewrite(after, &key, referrer, &mut step)?);
                if txn.size_bytes() + step.size_bytes() > whole::BYTES_MAX {
                    return Err(Error::TooLarge(TOO_LARGE.to_owned()));
                }
            }
            append_step(txn, step);
            rewriter.followed.keys.push(key);
        }
        Ok(rewriter.followed)
    }
}

/// Rewrites the referrers of renamed keys, and collects the outcome.
struct Rewriter<'a> {
    rights: &'a Rights<'a>,
    folder: &'a str,
    author: Author,
    proposal: &'a mut Proposal,
    followed: Followed,
}

impl Rewriter<'_> {
    /// Rewrites one referrer, or records it as skipped. If the referrer inherits the renamed key, returns the same
    /// rename for the referrer, so that the secrets that refer to it are rewritten next.
    fn rewrite(
        &mut self,
        ctx: &mut Context<'_>,
        key: &RenamedKey,
        referrer: &Secret<'_>,
        txn: &mut Txn,
    ) -> Result<Option<RenamedKey>, Error> {
        let table = self.rights.table;
        // A replica needs no rewrite, because it changes with its primary.
        let Some(meta) = referrer.meta.as_ref().filter(|meta| meta.primary.is_none()) else {
            return Ok(None);
        };

        let value = referrer.value(ctx, &referrer.details()?, meta.current())?;
        ctx.view.spend(value.json.len() / BYTES_PER_STEP)?;
        let fields = value.fields(false)?;
        let inherits =
            reference_syntax::parent(&fields.0).is_some_and(|path| present_path(table, path) == key.secret);

        let renamed = key.apply(table, &value, inherits)?;
        let is_taken = inherits && fields.0.get(&key.to).is_some();
        if is_taken || (renamed.is_some() && !self.may_write(referrer)) {
            self.followed.skipped.insert(referrer.shown());
            return Ok(None);
        }

        if let Some(renamed) = renamed {
            let mount = referrer.mount.approved();
            let mut slot = Slot::load(ctx, &mount, &referrer.path)?;
            slot.keeps_all_versions = self.proposal.is_emergency;
            if inherits && let Some(meta) = &mut slot.meta {
                key_labels::rename(meta, &key.from, &key.to);
            }
            let (plan, meta) = data::next_version(ctx, slot, &renamed, None, &self.author)?;
            txn.append(plan.txn);
            if inherits {
                let names = Some([key.from.as_str(), key.to.as_str()]);
                rotation::key::follow_edit(
                    ctx,
                    txn,
                    (&mount, &referrer.path),
                    |name| name == key.from,
                    names,
                )?;
            }
            self.followed.updated.insert(referrer.shown());
            self.proposal.followers.push(TargetRead {
                path: referrer.shown(),
                data_path: Place::from(referrer).right(Operation::Write, "data").path,
                version: Some(meta.current()),
                operation: Some("update".to_owned()),
                ..TargetRead::default()
            });
        }
        Ok(inherits.then(|| RenamedKey { secret: referrer.shown(), ..key.clone() }))
    }

    /// Whether the caller may read and write the referrer, without an approval besides that of the proposal.
    fn may_write(&self, referrer: &Secret<'_>) -> bool {
        let caller = self.rights.caller;
        let place = Place::from(referrer);
        let is_approved = is_at_or_below(&referrer.shown(), self.folder);
        (is_approved || !referrer.mount.needs_approval(referrer.path.as_str()))
            && rights::may_read(caller, place, "data")
            && place.holds(caller, &place.right(Operation::Write, "data"), "data")
    }
}
