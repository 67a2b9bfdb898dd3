//! `import vault -verify`: sends the same requests to both servers, and changes nothing at either.
//!
//! The comparison uses neither the snapshot nor the journal, so a mistake in reading or translating them
//! cannot hide itself.

mod accounts;
mod credentials;
mod findings;
mod identities;
mod inherited;
mod keys;
mod members;
pub mod secrets;
mod servers;
mod subjects;

use std::collections::BTreeSet;

use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use futures::stream::{self, StreamExt as _};
use serde_json::Value;

use self::credentials::Rights;
use self::findings::{Finding, Findings, Verdict};
use self::inherited::Inherited;
use self::servers::Servers;
use self::subjects::{Check, SUBJECTS, Subject};
use crate::ids::Ids;
use crate::importer::Importer;
use crate::json::{lenient, object, pick};
use crate::report::Report;
use crate::responses::{DatabaseConnection, MountEntry};
use crate::selection::Selection;

/// Number of items that are compared concurrently.
const CONCURRENCY: usize = 16;

struct Verifier {
    servers: Servers,
    rights: Rights,
    selection: Selection,
    inherited: Inherited,
    findings: Findings,
}

/// Compares the selected paths of both servers. For `snapshot_ms`, see [`Servers`].
pub async fn run(
    from: Client,
    to: Client,
    selection: Selection,
    snapshot_ms: Option<i64>,
) -> Result<Report, Failure> {
    let ids = Ids::load(&mut Importer::new(from.clone(), to.clone(), Selection::new(&[])?)).await?;
    let servers = Servers { from, to, ids, snapshot_ms };
    let mut verifier = Verifier {
        servers,
        rights: Rights::default(),
        selection,
        inherited: Inherited::default(),
        findings: Findings::new(),
    };

    verifier.mounts("sys/mounts", "").await?;
    verifier.mounts("sys/auth", "auth/").await?;
    verifier.configuration().await?;
    if verifier.findings.is_success() {
        verifier.selection.expect_all_found()?;
    }
    Ok(verifier.findings.report())
}

impl Verifier {
    /// Compares the selected mounts of one table, and their items. `prefix` turns a name into a full path.
    async fn mounts(&mut self, table: &str, prefix: &str) -> Result<(), Failure> {
        if !prefix.is_empty() && !self.selection.overlaps(prefix) {
            return Ok(());
        }

        let (source, target) = match self.servers.both(Request::get(table)).await {
            Ok(tables) => tables,
            Err(finding) => return self.findings.add("mounts", table, Err(finding.required())),
        };

        for name in object(&source).keys().chain(object(&target).keys()).collect::<BTreeSet<_>>() {
            let path = format!("{prefix}{name}");
            let [there, here] = [&source[name], &target[name]].map(lenient::<MountEntry>);
            let kind = format!("{prefix}{}", canonical_type(&there));
            if !self.selection.overlaps(&path) || matches!(kind.as_str(), "cubbyhole" | "agent_registry") {
                continue;
            }

            let is_comparable = canonical_type(&there) == canonical_type(&here);
            if self.selection.selects(&path) || !is_comparable {
                self.findings.add("mounts", &path, mount(&source[name], &target[name]))?;
            }
            if !is_comparable {
                continue;
            }

            self.inherited.add(&kind, &there);
            for subject in SUBJECTS.iter().filter(|subject| subject.applies_to(&kind)) {
                self.subject(subject, &path).await?;
            }
        }
        Ok(())
    }

    /// Compares the settings that the compared mounts inherit from their server.
    async fn configuration(&mut self) -> Result<(), Failure> {
        for (name, verdict) in self.inherited.compare(&self.servers).await {
            match verdict {
                // A rehearsal's node always has the defaults, so no new snapshot would clear this difference.
                Err(Finding::Different(reason)) if self.servers.snapshot_ms.is_some() => {
                    self.findings.add_setting_to_make(&name, &reason);
                }
                verdict => self.findings.add("settings", &name, verdict)?,
            }
        }
        Ok(())
    }

    /// Compares the items of one subject in a mount, walking its folders.
    async fn subject(&mut self, subject: &Subject, mount: &str) -> Result<(), Failure> {
        let Some(list) = subject.list(mount) else {
            return self.items(subject, mount, vec![String::new()]).await;
        };

        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            if !self.selection.overlaps(&subject.shown(mount, &folder)) {
                continue;
            }
            let path = format!("{list}{folder}");
            let names = match self.servers.names(&path).await {
                // Old Vaults list serial numbers with hyphens.
                Ok(names) if subject.check == Check::Certificate => {
                    names.iter().map(|name| name.replace('-', ":")).collect()
                }
                Ok(names) => names,
                Err(finding) => {
                    self.findings.add(subject.kind, &path, Err(finding))?;
                    continue;
                }
            };

            // Each role counts as the folder of its secret IDs.
            let rest = if subject.check == Check::SecretId && folder.is_empty() { "/secret-id/" } else { "" };
            let (deeper, items): (Vec<_>, Vec<_>) = names
                .into_iter()
                .map(|name| format!("{folder}{name}{rest}"))
                .partition(|name| name.ends_with('/'));
            // OpenBao lists the folder of its wrapping key among the keys.
            if subject.check != Check::Transit {
                folders.extend(deeper);
            }
            self.items(subject, mount, items).await?;
        }
        Ok(())
    }

    /// Compares the selected items among `names` concurrently, and records the findings.
    async fn items(&mut self, subject: &Subject, mount: &str, mut names: Vec<String>) -> Result<(), Failure> {
        names.retain(|name| self.selection.selects(&subject.shown(mount, name)));
        let servers = &self.servers;
        let rights = &self.rights;
        let mut verdicts = stream::iter(names)
            .map(|name| async move { (compare(servers, rights, subject, mount, &name).await, name) })
            .buffered(CONCURRENCY);
        while let Some((verdict, name)) = verdicts.next().await {
            let verdict = verdict.map_err(|finding| match finding {
                // A rehearsal's node has nothing but the snapshot, so the source may have deleted the item
                // since.
                Finding::OnlyHere if servers.snapshot_ms.is_some() => {
                    Finding::Note("the other server does not list it: it may be deleted by now".to_owned())
                }
                _ if subject.may_be_own => finding.or_own(),
                _ => finding,
            });
            self.findings.add(subject.kind, &subject.shown(mount, &name), verdict)?;
        }
        Ok(())
    }
}

async fn compare(servers: &Servers, rights: &Rights, subject: &Subject, mount: &str, name: &str) -> Verdict {
    let path = subject.path(mount, name);
    match subject.check {
        Check::Members => servers.same(Request::get(path), "").await.map(drop),
        Check::Only(names) => servers.same(Request::get(path), names).await.map(drop),
        Check::Settings(names) => servers.settings(&path, names).await,
        Check::Entity => identities::entity(servers, &path).await,
        Check::Group => identities::group(servers, &path).await,
        Check::Alias => identities::alias(servers, &path).await,
        Check::Connection => connection(servers, &path).await,
        Check::Secret => secrets::plain(servers, &path).await,
        Check::Versions => secrets::versioned(servers, mount, name).await,
        Check::Policy => credentials::policy(servers, name).await,
        Check::Token => credentials::token(servers, rights, name).await,
        Check::SecretId => credentials::secret_id(servers, &path).await,
        Check::Lease => credentials::lease(servers, &path).await,
        Check::Transit => keys::transit(servers, mount, name).await,
        Check::Issuer => keys::issuer(servers, mount, &path).await,
        Check::SshKey => keys::ssh_key(servers, &path).await,
        Check::SshIssuer => keys::ssh_issuer(servers, mount, &path).await,
        Check::Certificate => keys::certificate(servers, &path).await,
        Check::Code => keys::code(servers, &path).await,
        Check::KeySet => keys::key_set(servers, &path).await,
    }
}

/// Compares a database connection. Only some details count, because Vault stores among them any field that it
/// was sent.
async fn connection(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.same(Request::get(path), "plugin_name allowed_roles").await?;
    let [there, here] = [&source, &target].map(lenient::<DatabaseConnection>);
    members::compare(&there.connection_details, &here.connection_details, "connection_url host username")
}

/// Returns a mount's type as [`SUBJECTS`] names it, so that types which mean the same are equal.
fn canonical_type(mount: &MountEntry) -> &str {
    match mount.kind.trim_start_matches("ns_") {
        "kv" | "generic" if mount.is_versioned() => "kv-v2",
        "generic" => "kv",
        "oidc" => "jwt",
        other => other,
    }
}

/// Compares the type and the main settings of a mount.
fn mount(source: &Value, target: &Value) -> Verdict {
    servers::expect_both(source, target).map_err(Finding::or_own)?;
    let described = |mount: &Value| {
        let mount: MountEntry = lenient(mount);
        let mut described = pick(&mount.config, &["default_lease_ttl", "max_lease_ttl", "token_type"]);
        described["type"] = canonical_type(&mount).into();
        described
    };
    members::compare(&described(source), &described(target), "")
}
