//! Identifies a leaked credential, finds the credentials that descend from it, and plans the transaction that ends
//! them all.
//!
//! A credential's record names its makers. But records of earlier releases do not, and a credential that has ended
//! has no record at all. For these two cases, the server adds the hashes that it finds in the audit logs.

mod pasted;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_access::identity::{ResolvedEntity, former};
use conclave_access::review::preview::Preview;
use conclave_access::token;
use conclave_kernel::credential::{Maker, Selection};
use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, restore};
use conclave_proto::log::Txn;

use crate::audit::Salt;
use crate::cloud_api::session::Session;
use crate::credentials::{self, Credentials, Found, Tally};
use crate::undo::on_view;

const ACCESSOR_CHARS: usize = 24;
/// Limits how many of the records that restores have removed are searched for the leak. The response tells the
/// operator to repeat the request after a restore is undone.
const ROLLED_BACK_MAX: usize = 100_000;

/// All texts, IDs and hashes that identify a leaked credential and its descendants.
#[derive(Default)]
pub struct Leak {
    /// Every text in the pasted input that may be the credential.
    texts: BTreeSet<String>,
    /// Whether the input names different credentials, of which some may only be mentioned.
    pub is_several: bool,
    /// The public IDs of the leaked credential.
    pub ids: BTreeSet<String>,
    /// The IDs of descendants that were found earlier. They are needed because a record keeps only the start and
    /// the end of a long chain of makers.
    pub made_ids: BTreeSet<String>,
    /// The hashes of the credential, as the audit devices in `devices` write them. `made_hashes` has those of
    /// its descendants.
    pub hashes: BTreeSet<String>,
    pub made_hashes: BTreeSet<String>,
    pub devices: BTreeSet<String>,
}

/// The leaked credential and its descendants, as one view of the state has them.
#[derive(Default)]
pub struct Extent {
    /// The credential itself, if it has a record. A text may have several.
    pub own: Vec<Found>,
    /// The credential's descendants that still work.
    pub created: Tally,
    /// The number of other credentials whose records do not say who made them.
    pub without_maker: u64,
    /// The IDs by which the records of its descendants name the leaked credential.
    maker_ids: BTreeSet<String>,
}

impl Leak {
    pub fn new(ctx: &Context<'_>, all: Credentials<'_>, pasted: &str) -> Result<Self, Error> {
        let mut texts = pasted::candidates(pasted)?;
        texts.extend(session_tokens(ctx, &texts));

        let mut leak = Self::default();
        let mut certain = BTreeSet::new();
        for text in texts {
            // Skip texts that name a person. Records name people as makers too, but only offboarding may end what a
            // person has made.
            let is_person = text.starts_with("auth/")
                || ResolvedEntity::load(ctx.view, ctx.barrier, &text)?.is_some()
                || former::load(ctx.view, ctx.barrier, &text)?.is_some();
            if is_person {
                continue;
            }

            let mut ids: BTreeSet<_> = all.find(ctx, &text)?.iter().flat_map(Found::ids).collect();
            let is_certain =
                !ids.is_empty() || (pasted::is_token(&text) && text.len() == token::TOKEN_CHARACTERS);
            // A token's public ID and an accessor need no record, so they also work for a token that has
            // ended.
            if pasted::is_token(&text) {
                ids.insert(token::public_id(ctx.view, ctx.barrier, &text)?);
            } else if text.len() == ACCESSOR_CHARS && text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                ids.insert(text.clone());
            }

            if is_certain {
                leak.is_several |= !certain.is_empty() && ids.is_disjoint(&certain);
                certain.extend(ids.iter().cloned());
            }

            leak.ids.extend(ids);
            leak.texts.insert(text);
        }
        Ok(leak)
    }

    /// Returns the texts to look for in the audit logs. They include secrets.
    pub fn names(&self) -> BTreeSet<String> {
        &self.texts | &self.ids
    }

    /// Finds the leaked credential and its descendants. This reads every credential.
    pub fn extent(&self, ctx: &Context<'_>, all: Credentials<'_>) -> Result<Extent, Error> {
        let salts = self.salts(ctx);

        // If a hash from the audit logs was pasted, it may be that of a root token. The root tokens of `init`
        // and of key shares are not among the credentials that are visited below.
        let mut roots = Vec::new();
        if self.texts.iter().any(|text| self.hashes.contains(text)) {
            token::live::each(ctx, None, |live| {
                if live.entry.is_root() {
                    let accessor = token::accessor_of(ctx.barrier, &live.hash);
                    if self.relation(&salts, &accessor) == Some(Relation::Own) {
                        roots.push(accessor);
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }

        let mut extent = Extent::default();
        for text in self.texts.iter().chain(&roots) {
            all.find(ctx, text)?.into_iter().for_each(|found| extent.add_own(found));
        }

        let selection = Selection { everything: true, ..Selection::default() };
        all.each(ctx, &selection, &mut |kind, mount, credential| {
            let relation = |id: &String| self.relation(&salts, id);
            let mut descends = false;
            for id in &credential.maker.chain {
                let related = relation(id);
                descends |= related.is_some();
                if related == Some(Relation::Own) {
                    extent.maker_ids.insert(id.clone());
                }
            }

            let itself = relation(&credential.id).max(relation(&credential.token_accessor));
            if itself == Some(Relation::Own) {
                extent.add_own(Found { kind, mount: mount.clone(), credential });
            } else if descends || itself.is_some() {
                extent.created.add(kind, mount, credential);
            } else if credential.holder.is_empty() && credential.maker.is_unknown() {
                extent.without_maker += 1;
            }
            Ok(())
        })?;
        Ok(extent)
    }

    /// Remembers the IDs in an extent, so that they are still known when their records are gone.
    pub fn learn(&mut self, extent: &Extent) {
        self.ids.extend(extent.own.iter().flat_map(Found::ids).chain(extent.maker_ids.iter().cloned()));
        self.made_ids.extend(extent.created.first.iter().flat_map(Found::ids));
    }

    /// Whether the token that `maker` describes is the leaked credential, or descends from it.
    pub fn includes(&self, ctx: &Context<'_>, maker: &Maker) -> bool {
        let salts = self.salts(ctx);
        maker.chain.iter().any(|id| self.relation(&salts, id).is_some())
    }

    /// Ends as much as one transaction can, the credential itself first.
    pub fn plan_end(
        &self,
        ctx: &mut Context<'_>,
        all: Credentials<'_>,
        extent: &Extent,
    ) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        credentials::end(ctx, &mut txn, &[extent.own.as_slice(), extent.created.first.as_slice()].concat())?;

        for id in self.ids.union(&extent.maker_ids) {
            credentials::revoke_unstored(ctx, &mut txn, id)?;
            // A restore may have removed the credential because it was newer than the backup. Undoing that restore
            // must not bring it back.
            for kind in [Kind::Token, Kind::AccessKey] {
                restore::end_rolled_back(ctx.view, &mut txn, &ctx.barrier.key(kind, [id.as_str()]))?;
            }
        }

        // Errors are ignored: a rolled-back record that no longer fits the others must not hold up the end of
        // the credentials that work now.
        for key in self.rolled_back_keys(ctx, all).unwrap_or_default() {
            restore::end_rolled_back(ctx.view, &mut txn, &key)?;
        }
        Ok(txn)
    }

    /// Restores remove the records that are newer than their backups. Returns the keys of the records that ending
    /// the leak would delete if those records were back.
    fn rolled_back_keys(&self, ctx: &mut Context<'_>, all: Credentials<'_>) -> Result<Vec<Vec<u8>>, Error> {
        let prefix = restore::rolled_back_key(&[]);
        let mut back = Txn::default();
        for kind in [Kind::AccessKey, Kind::SecretId, Kind::SecretIdAccessor, Kind::Token] {
            scan(ctx.view, &restore::rolled_back_key(&[kind.byte()]), None, |key, record| {
                // Skip a removed record if the restore kept only a placeholder for its content.
                if ctx.barrier.open(&key[prefix.len()..], &record.sealed).is_ok() {
                    back.put_until(key[prefix.len()..].to_vec(), record.sealed.clone(), record.expires_at_ms);
                }
                Ok(if back.writes.len() < ROLLED_BACK_MAX {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            })?;
        }

        let mut ended = Txn::default();
        if !back.writes.is_empty() {
            let preview = Preview::new(ctx.view, &back.writes, None);
            let ctx = &mut on_view(ctx, &preview);
            let extent = self.extent(ctx, all)?;
            credentials::end(ctx, &mut ended, &[extent.own, extent.created.first].concat())?;
        }
        Ok(ended
            .writes
            .iter()
            .filter(|write| write.value.is_none())
            .map(|write| write.key.to_vec())
            .collect())
    }

    fn salts(&self, ctx: &Context<'_>) -> Vec<Salt> {
        self.devices.iter().map(|device| Salt::of_device(ctx.barrier, device)).collect()
    }

    fn relation(&self, salts: &[Salt], id: &str) -> Option<Relation> {
        if id.is_empty() {
            return None;
        }
        let hashes: Vec<_> = salts.iter().map(|salt| salt.hash(id)).collect();
        let is_in = |known: &BTreeSet<String>| hashes.iter().any(|hash| known.contains(hash));
        if self.ids.contains(id) || self.texts.contains(id) || is_in(&self.hashes) {
            return Some(Relation::Own);
        }
        (self.made_ids.contains(id) || is_in(&self.made_hashes)).then_some(Relation::Made)
    }
}

/// Returns the tokens that the STS session tokens among `texts` stand for.
fn session_tokens(ctx: &Context<'_>, texts: &BTreeSet<String>) -> Vec<String> {
    let open = |text: &String| {
        let padded = format!("{text}{}", "=".repeat(text.len().next_multiple_of(4) - text.len()));
        Session::open_any(ctx.barrier, padded.as_bytes()).map(|session| session.token.to_string())
    };
    texts.iter().filter_map(open).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relation {
    Made,
    Own,
}

impl Extent {
    pub fn is_empty(&self) -> bool {
        self.own.is_empty() && self.created.total() == 0
    }

    /// Returns the credentials in `own` that still work.
    pub fn active(&self) -> impl Iterator<Item = &Found> {
        self.own.iter().filter(|found| !found.credential.is_revoked)
    }

    /// How many credentials still work.
    pub fn remaining(&self) -> u64 {
        self.active().count() as u64 + self.created.total()
    }

    /// Adds what a later search has found, after everything in this extent had ended.
    pub fn append(&mut self, later: Self) {
        later.own.into_iter().for_each(|found| self.add_own(found));
        for (kind, count) in later.created.counts {
            *self.created.counts.entry(kind).or_default() += count;
        }
        self.created.first.extend(later.created.first);
        self.without_maker = later.without_maker;
    }

    fn add_own(&mut self, found: Found) {
        let is_same = |known: &Found| {
            known.credential.id == found.credential.id && known.mount.uuid() == found.mount.uuid()
        };
        if !self.own.iter().any(is_same) {
            self.own.push(found);
        }
    }
}
