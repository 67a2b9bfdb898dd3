//! All credentials of a cluster, by their declared types: finds one, lists those of a holder or a maker, and ends them.
//!
//! There is no index, since each login would have to write it. So nearly all of this reads every credential.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::oidc;
use conclave_access::method::LoginMethods;
use conclave_access::token::Method;
use conclave_access::token::credentials::{BATCH_TOKEN, TOKEN, WRAPPING_TOKEN};
use conclave_api::review::{CredentialCounts, CredentialMaker, CredentialSummary, CredentialTally};
use conclave_faults::{Bug, planted};
use conclave_kernel::backend::Engines;
use conclave_kernel::backend::endpoint::capture;
use conclave_kernel::credential::{Credential, CredentialType, ENDED_MAX, Selection, Tracking, revocation};
use conclave_kernel::mount::auth::TOKEN_PATH;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation};
use conclave_proto::log::Txn;

use crate::cloud_api::record_types::{ACCESS_KEY, STS_SESSION};
use crate::invitation::INVITATION;
use crate::lease::credential::LEASE;

/// Maximum number of credentials that a [`Tally`] names.
const NAMED_MAX: usize = 4_096;
/// The cluster's own credential types. Tokens come after the credentials that can produce tokens, so that no new
/// token appears after the tokens were ended.
const OWN: &[CredentialType] =
    &[INVITATION, ACCESS_KEY, STS_SESSION, WRAPPING_TOKEN, BATCH_TOKEN, TOKEN, LEASE];

/// Returns the credential types of the cluster itself. Their paths are full paths, and not below a mount.
pub fn own_types() -> impl Iterator<Item = &'static CredentialType> {
    oidc::CREDENTIAL_TYPES.iter().chain(OWN)
}

/// Returns all credential types that a server knows, each once.
pub fn types(engines: Engines, methods: LoginMethods) -> Vec<&'static CredentialType> {
    let of_engines = engines.iter().flat_map(|engine| engine.credential_types());
    let of_methods = methods.iter().flat_map(|method| method.credential_types());
    let mut names = BTreeSet::new();
    own_types().chain(of_engines).chain(of_methods).filter(|kind| names.insert(kind.name)).collect()
}

#[derive(Clone)]
pub struct Found {
    pub kind: &'static CredentialType,
    /// The credential's mount, which is `auth/token/` for the cluster's own types.
    pub mount: Mount,
    pub credential: Credential,
}

impl Found {
    /// Returns the IDs by which the `maker` of another credential may refer to this one.
    pub fn ids(&self) -> Vec<String> {
        [&self.credential.id, &self.credential.token_accessor]
            .into_iter()
            .filter(|id| !id.is_empty())
            .cloned()
            .collect()
    }

    pub fn summary(&self) -> CredentialSummary {
        let Credential { id, description, holder, maker, .. } = &self.credential;
        let time = |ms: u64| (ms > 0).then(|| time_text(ms));
        CredentialSummary {
            kind: self.kind.name.to_owned(),
            id: id.clone(),
            mount: prefix(&self.mount).to_owned(),
            description: description.clone(),
            holder: holder.clone(),
            maker: (!maker.is_unknown()).then(|| CredentialMaker {
                entity_id: maker.entity_id.clone(),
                name: maker.name.clone(),
                accessor: maker.accessor().map(str::to_owned),
            }),
            issue_time: time(self.credential.issued_ms),
            expire_time: time(self.credential.expires_ms),
            revoked: self.credential.is_revoked,
        }
    }
}

/// Returns the prefix of the paths of a mount's credential types, which is empty for the cluster's own.
fn prefix(mount: &Mount) -> &str {
    if mount.path() == TOKEN_PATH { "" } else { mount.path() }
}

/// Counts credentials, and keeps the first `NAMED_MAX` of them.
#[derive(Default)]
pub struct Tally {
    /// The number of credentials, by the name of their type.
    pub counts: BTreeMap<&'static str, u64>,
    pub first: Vec<Found>,
}

impl Tally {
    pub(crate) fn add(&mut self, kind: &'static CredentialType, mount: &Mount, credential: Credential) {
        *self.counts.entry(kind.name).or_default() += 1;
        if self.first.len() < NAMED_MAX {
            self.first.push(Found { kind, mount: mount.clone(), credential });
        }
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// Whether one call of [`end`] with `first` ends all credentials that were counted.
    pub fn is_whole(&self) -> bool {
        batches(&self.first).iter().map(|batch| batch.len() as u64).sum::<u64>() == self.total()
    }

    pub fn summary(&self) -> CredentialTally {
        CredentialTally {
            total: self.total(),
            counts: owned_counts(&self.counts),
            credentials: self.first.iter().map(Found::summary).collect(),
        }
    }
}

/// Copies counts into the form that responses have.
pub fn owned_counts(by_type: &BTreeMap<&str, u64>) -> CredentialCounts {
    by_type.iter().map(|(&name, &count)| (name.to_owned(), count)).collect()
}

#[derive(Default)]
pub struct Survey {
    pub held: Tally,
    /// The credentials that were made by the selection's makers, without those in `held`.
    pub made: Tally,
    /// The number of credentials of each type that have neither holder nor maker, such as those of earlier
    /// releases.
    pub unknown: BTreeMap<&'static str, u64>,
}

/// Access to all credentials of a cluster. Mounts in the trash count too: what they have issued may still
/// work, and they may come back.
#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    pub engines: Engines,
    pub methods: LoginMethods,
    pub mounts: &'a MountTable,
    /// The types of access that was given to others. A grant has no secret, but is found and ended as
    /// credentials are.
    pub grants: &'static [CredentialType],
}

type VisitType<'v> = &'v mut dyn FnMut(&'static CredentialType, &Mount) -> Result<(), Error>;
type VisitCredential<'v> =
    &'v mut dyn FnMut(&'static CredentialType, &Mount, Credential) -> Result<(), Error>;

impl Credentials<'_> {
    fn mount_types(self, mount: &Mount) -> &'static [CredentialType] {
        match self.methods.of(mount) {
            Some(method) => method.credential_types(),
            None => self.engines.of(mount).map_or(&[][..], |engine| engine.credential_types()),
        }
    }

    fn trashed_mounts(self) -> Vec<Mount> {
        if planted::is(Bug::OffboardingSkipsTrash) {
            return Vec::new();
        }
        self.mounts
            .trashed
            .iter()
            .filter(|trashed| !trashed.is_incomplete)
            .map(|trashed| self.mounts.mount_of(trashed.record.clone()))
            .collect()
    }

    fn each_type(self, visit: VisitType<'_>) -> Result<(), Error> {
        let trashed = self.trashed_mounts();
        let mut mounts: Vec<_> = self.mounts.iter().chain(&trashed).collect();
        // Visit secrets engines before login methods, so that a certificate is found before the credentials that
        // its logins have made.
        mounts.sort_by_key(|mount| mount.is_auth());
        for mount in mounts {
            self.mount_types(mount).iter().try_for_each(|kind| visit(kind, mount))?;
        }
        own_types().chain(self.grants).try_for_each(|kind| visit(kind, self.mounts.token_mount()))
    }

    /// Finds the credentials that a text stands for. It may be an ID, or the secret itself.
    pub fn find(self, ctx: &Context<'_>, text: &str) -> Result<Vec<Found>, Error> {
        let mut found = Tally::default();
        self.each_type(&mut |kind, mount| match kind.tracking {
            Tracking::Stored { find, .. } if !text.is_empty() => find(ctx, mount, text, &mut |credential| {
                found.add(kind, mount, credential);
                Ok(())
            }),
            _ => Ok(()),
        })?;
        Ok(found.first)
    }

    /// Visits the credentials that the selection wants, and maybe others.
    pub(crate) fn each(
        self,
        ctx: &Context<'_>,
        selection: &Selection,
        visit: VisitCredential<'_>,
    ) -> Result<(), Error> {
        self.each_type(&mut |kind, mount| match kind.tracking {
            Tracking::Stored { each, .. } => {
                each(ctx, mount, selection, &mut |credential| visit(kind, mount, credential))
            }
            _ => Ok(()),
        })
    }

    pub fn survey(self, ctx: &Context<'_>, selection: &Selection) -> Result<Survey, Error> {
        // A certificate login knows only the certificate's serial number. So this map has the certificates that
        // were found so far, each with whether one of the selection's holders holds it.
        let mut certificates = BTreeMap::<String, bool>::new();
        let mut survey = Survey::default();

        self.each_type(&mut |kind, mount| {
            let Tracking::Stored { each, .. } = kind.tracking else { return Ok(()) };
            let mut wanted = selection.clone();
            wanted.makers.extend(certificates.keys().cloned());

            each(ctx, mount, &wanted, &mut |credential| {
                let is_held = selection.holders.contains(&credential.holder)
                    || credential.maker.accessor().is_some_and(|id| certificates.get(id) == Some(&true));
                if is_held || wanted.is_maker(&credential.maker) {
                    if !mount.is_auth() && certificates.len() < NAMED_MAX {
                        certificates.insert(credential.id.clone(), is_held);
                    }
                    let tally = if is_held { &mut survey.held } else { &mut survey.made };
                    tally.add(kind, mount, credential);
                } else if credential.holder.is_empty() && credential.maker.is_unknown() {
                    *survey.unknown.entry(kind.name).or_default() += 1;
                }
                Ok(())
            })
        })?;
        Ok(survey)
    }

    /// Visits the full path of each secret that all its readers share, apart from those of KV.
    pub fn each_shared(
        self,
        ctx: &Context<'_>,
        visit: &mut dyn FnMut(&'static CredentialType, String),
    ) -> Result<(), Error> {
        self.each_type(&mut |kind, mount| {
            if let Tracking::Shared { paths, .. } = kind.tracking {
                paths(ctx, mount)?.iter().for_each(|path| visit(kind, format!("{}{path}", prefix(mount))));
            }
            Ok(())
        })
    }

    /// Returns the types of credentials that a request may have handed out. This reads no record.
    pub fn issued_at(self, operation: Operation, path: &str) -> Vec<&'static CredentialType> {
        let is_issued = |kind: &CredentialType, path: &str| {
            kind.issued_at
                .iter()
                .any(|&(known, pattern)| known == operation && capture(pattern, path).is_some())
        };

        let trashed = self.mounts.trashed.iter().filter(|trashed| path.starts_with(&trashed.record.path));
        let trashed: Vec<_> = trashed.map(|trashed| self.mounts.mount_of(trashed.record.clone())).collect();
        let mut kinds: Vec<_> = own_types().filter(|kind| is_issued(kind, path)).collect();
        for mount in self.mounts.resolve(path).map(|(mount, _)| mount).into_iter().chain(&trashed) {
            let rest = path.strip_prefix(mount.path()).unwrap_or_default();
            kinds.extend(self.mount_types(mount).iter().filter(|kind| is_issued(kind, rest)));
        }
        kinds
    }
}

/// Groups the credentials that still work by mount and type, and limits each group to the number that one
/// transaction may end.
fn batches(found: &[Found]) -> Vec<Vec<&Found>> {
    let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for found in found.iter().filter(|found| !found.credential.is_revoked) {
        let batch = batches.entry((found.mount.uuid(), found.kind.name)).or_default();
        // Tokens have no such limit: each further step reads all tokens again, and ending one costs little.
        if batch.len() < ENDED_MAX || found.kind.name == TOKEN.name {
            batch.push(found);
        }
    }
    batches.into_values().collect()
}

/// Ends as many of the credentials as one transaction can: see [`Tally::is_whole`].
pub fn end(ctx: &mut Context<'_>, txn: &mut Txn, found: &[Found]) -> Result<(), Error> {
    for batch in batches(found) {
        let Found { kind, mount, .. } = batch[0];
        if let Tracking::Stored { end, .. } = kind.tracking {
            txn.append(mount.guarded_txn(ctx));
            end(ctx, txn, mount, &batch.iter().map(|found| found.credential.clone()).collect::<Vec<_>>())?;
            if !mount.is_auth() {
                revoke_logins_with(ctx, txn, &batch)?;
            }
        }
    }
    Ok(())
}

/// Writes revocations for the tokens of logins with these certificates. Such a token names only the serial number.
/// A search cannot replace these revocations: batch tokens have no record, and a token may be issued while the
/// certificate is being ended.
fn revoke_logins_with(ctx: &mut Context<'_>, txn: &mut Txn, certificates: &[&Found]) -> Result<(), Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let logins = table.iter().filter(|mount| Method::of(mount) == Some(Method::Cert));
    let Some(longest_s) = logins.map(Mount::effective_max_lease_s).max() else { return Ok(()) };

    // The revocation lasts twice the longest lifetime, to cover a token that is issued after this was
    // planned.
    let until_ms = ctx.now_ms.saturating_add(longest_s.saturating_mul(2_000));
    certificates.iter().try_for_each(|found| revocation::put(ctx, txn, &found.credential.id, true, until_ms))
}

/// Ends the batch tokens and unstored certificates that descend from the credential with this ID. Their lifetimes
/// are not recorded, so the revocation never expires.
pub fn revoke_unstored(ctx: &mut Context<'_>, txn: &mut Txn, id: &str) -> Result<(), Error> {
    revocation::put(ctx, txn, id, true, 0)
}
