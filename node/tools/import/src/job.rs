//! The steps of an import from Vault or OpenBao.
//!
//! Roles and users come after policies and identities, so that nobody can log in before everything that
//! restricts them is in place.

use std::sync::Arc;

use conclave_api::review::AccessDifferences;
use conclave_client::{Client, ErrorKind, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Store;
use jiff::Timestamp;

use crate::ids::Ids;
use crate::importer::Importer;
use crate::importer::journal::Journal;
use crate::importer::odd_policies::report_holders;
use crate::json::lenient;
use crate::offboarded::Offboarded;
use crate::refusals::Refusals;
use crate::report::Report;
use crate::responses::mount_entries;
use crate::selection::Selection;
use crate::stored::Source;
use crate::{
    authorities, cloud_engines, database, engine_items, identities, identity_batches, logins, mfa,
    mount_paths, mounts, namespaces, oidc, policies, policy_names, rabbitmq, remainder, secrets, settings,
    tokens, transit, verify,
};

/// How much earlier than its timestamp a snapshot may have been taken. The timestamp is the time of packing,
/// which comes after the last change, and is rounded.
const SNAPSHOT_LAG_MS: i64 = 5_000;
const DIFFERENCES: &str = "sys/access/differences";

#[derive(Response)]
struct SealStatus {
    cluster_id: Option<String>,
}

pub struct Job {
    pub to: Client,
    pub selection: Selection,
    pub overwrites: bool,
    /// For a dry run, the writes that the throwaway node has refused. A dry run writes nothing, and reports
    /// these writes as refused.
    pub dry_run: Option<Refusals>,
}

impl Job {
    /// Imports from a running server. `shown` names the source in the report.
    pub async fn import_server(self, from: Client, shown: &str) -> Result<Report, Failure> {
        let mut importer = Importer::new(from.clone(), self.to, self.selection);
        importer.overwrites = self.overwrites;
        importer.is_dry_run = self.dry_run.is_some();
        importer.refusals = self.dry_run;
        let work = Box::pin(from_server(&mut importer, &from)).await;
        importer.finish(shown, work)
    }

    /// Imports from a stored source. `shown` names the source in the report.
    pub async fn import_storage(self, store: Store, shown: &str) -> Result<Report, Failure> {
        let mut importer = self.storage_importer(store).await?;
        let gone = mount_paths::check(&mut importer).await?;
        let work = Box::pin(from_storage(&mut importer, gone)).await;
        importer.finish(shown, work)
    }

    /// Compares the two servers. Given the time of a snapshot, changes at the source since then do not count
    /// as differences.
    pub async fn verify(self, from: Client, snapshot: Option<Timestamp>) -> Result<Report, Failure> {
        let snapshot_ms = snapshot.map(|taken| taken.as_millisecond() - SNAPSHOT_LAG_MS);
        Box::pin(verify::run(from, self.to, self.selection, snapshot_ms)).await
    }

    async fn storage_importer(self, store: Store) -> Result<Importer, Failure> {
        let journal = Journal::load(self.to.clone(), Arc::new(Source::new(store))).await?;
        let mut importer = Importer::from_storage(journal, self.to, self.selection);
        importer.overwrites = self.overwrites;
        importer.is_dry_run = self.dry_run.is_some();
        importer.refusals = self.dry_run;
        Ok(importer)
    }
}

/// Imports a stored source into an empty node, and returns the writes that the node refuses. Everything is
/// imported, since a selected part may need the rest.
pub async fn refusals_of_storage(store: Store, node: Client) -> Result<Refusals, Failure> {
    let job = Job { to: node, selection: Selection::new(&[])?, overwrites: false, dry_run: None };
    let mut importer = job.storage_importer(store).await?;
    importer.refusals = Some(Refusals::new());
    let gone = mount_paths::check(&mut importer).await?;
    Box::pin(from_storage(&mut importer, gone)).await?;
    Ok(importer.refusals.unwrap_or_default())
}

/// Imports a running server into an empty node, and returns the writes that the node refuses. Only the
/// selected items are read, along with what they may need.
pub async fn refusals_of_server(
    from: Client,
    selection: Selection,
    node: Client,
) -> Result<Refusals, Failure> {
    let mut importer = Importer::new(from, node, selection);
    importer.refusals = Some(Refusals::new());

    importer.selection.add(policies::PASSWORD_POLICIES);
    let engines = importer.read_source(mounts::ENGINES.path).await?.unwrap_or_default();
    for (path, mount) in &mount_entries(&engines) {
        // A role may need a key or a connection of its mount, so the whole mount is selected. Secrets and
        // policies need no other items.
        if importer.selection.overlaps(path) && !matches!(mount.kind.as_str(), "kv" | "generic" | "system") {
            importer.selection.add(path);
        }
    }

    Box::pin(import_all(&mut importer)).await?;
    Ok(importer.refusals.unwrap_or_default())
}

async fn from_storage(importer: &mut Importer, gone: Vec<mount_paths::Gone>) -> Result<(), Failure> {
    if let Some(journal) = importer.writable_journal() {
        journal.begin().await?;
    }

    mount_paths::remove(importer, gone).await?;
    import_all(importer).await?;

    // The server's settings come last, because quotas would slow the import down.
    settings::import(importer).await?;

    if let Some(journal) = &mut importer.journal {
        journal.drop_intents().await?;
    }
    importer.sweep("").await?;

    if let Some(journal) = &mut importer.journal {
        if !importer.is_dry_run {
            journal.finish().await?;
        }
        importer.balance = Some(importer.ledger.balance(&journal.source, &importer.selection)?);
        let replaced = journal.source.replaced_policies().clone();
        for line in replaced.iter().filter_map(|name| policy_names::replaced_line(name)) {
            importer.note(line);
        }
    }
    Ok(())
}

async fn from_server(importer: &mut Importer, from: &Client) -> Result<(), Failure> {
    check_servers(from, &importer.to).await?;
    let imported = import_all(importer).await;
    // Report who should be held back even after a failure, because the people imported so far can log in.
    let reported = report_holders(importer).await;
    imported.and(reported)?;
    remainder::report_server(importer).await
}

/// Fails if both clients lead to the same cluster, or if the source does not accept its token.
pub async fn check_servers(from: &Client, to: &Client) -> Result<(), Failure> {
    let source: SealStatus = lenient(from.send(Request::get("sys/seal-status")).await?.body());
    let target: SealStatus = lenient(to.send(Request::get("sys/seal-status")).await?.body());
    if source.cluster_id.is_some() && source.cluster_id == target.cluster_id {
        return Err(Failure::usage(
            "both addresses belong to the same cluster: --from must be the old server, and VAULT_ADDR or \
             -address the new one",
        ));
    }
    check_token(from).await
}

/// Fails if the source does not accept the token, or cannot be reached.
pub async fn check_token(from: &Client) -> Result<(), Failure> {
    // Every valid token may read this, whatever its policies are.
    match from.send(Request::get("sys/internal/ui/mounts")).await {
        Err(error) if error.is_denied() => {
            Err(Failure::usage("the other server does not accept the token: it is wrong, or has expired"))
        }
        Err(error) if matches!(error.kind(), None | Some(ErrorKind::Unavailable)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Runs the steps that both kinds of source share.
async fn import_all(importer: &mut Importer) -> Result<(), Failure> {
    importer.offboarded = Offboarded::load(&importer.to).await?;
    namespaces::load_claims(importer).await?;

    let auth_mounts = mounts::import(importer, mounts::AUTH).await?;
    let engines = mounts::import(importer, mounts::ENGINES).await?;

    let mut ids = Ids::load(importer).await?;
    identities::import(importer, &mut ids).await?;
    // Policies must be rewritten for the IDs that were just generated.
    if importer.has_new_ids {
        ids = Ids::load(importer).await?;
    }

    let only_paths = namespaces::own_paths(importer, [&engines, &auth_mounts]);
    policies::import(importer, &ids, only_paths.as_deref()).await?;
    namespaces::claim(importer).await?;
    namespaces::report_reach(importer, [&engines, &auth_mounts]).await?;

    identity_batches::import(importer, &ids).await?;
    mfa::import(importer, &ids).await?;
    for mount in &auth_mounts {
        logins::import(importer, mount).await?;
    }
    oidc::import(importer, &ids).await?;

    for mount in &engines {
        match mount.kind.as_str() {
            "database" => database::import(importer, mount).await?,
            "aws" | "kubernetes" => cloud_engines::import(importer, mount).await?,
            "rabbitmq" => rabbitmq::import(importer, mount).await?,
            "pki" => authorities::import_pki(importer, mount).await?,
            "ssh" => authorities::import_ssh(importer, mount).await?,
            "transit" => transit::import(importer, mount).await?,
            "totp" => engine_items::import_totp_keys(importer, mount).await?,
            _ => secrets::import(importer, mount).await?,
        }
    }

    tokens::import(importer).await?;
    note_differences(importer).await?;
    engine_items::note_hold(importer).await
}

/// Notes who is denied what the source allows them, and which tokens have more than their own policies. Only the target
/// can tell, so a dry run cannot.
async fn note_differences(importer: &mut Importer) -> Result<(), Failure> {
    if importer.is_dry_run || importer.refusals.is_some() {
        return Ok(());
    }
    let found: AccessDifferences = match importer.to.send(Request::get(DIFFERENCES)).await {
        Ok(answer) => lenient(answer.data()),
        // The token may have the rights to import a few secrets, and no others.
        Err(error) if error.is_denied() => return Ok(()),
        Err(error) => return Err(error.into()),
    };

    for line in found.lost_access {
        importer.note(format!("{DIFFERENCES}: {line}, which Vault and OpenBao let another rule override"));
    }
    for line in found.wider_tokens {
        importer.note(format!(
            "{DIFFERENCES}: {line}, as it had there. Create it again to make its policies a ceiling"
        ));
    }
    Ok(())
}
