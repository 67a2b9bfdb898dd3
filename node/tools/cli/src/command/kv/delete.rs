//! Deletes secrets and folders of them, and says why a command found nothing to act on.

use std::collections::BTreeSet;

use conclave_api::kv::SecretMetadata;
use conclave_client::{Answer, Client, Error, Request};
use conclave_proto::wire::{HEADER_FORCE, WARNING_TRASH_OFF};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};
use serde_json::json;

use super::{SecretPath, versions_body};
use crate::command::common::deletion::Deletion;
use crate::command::common::folders::{counted_below, scanned, secrets_below};
use crate::command::common::pages::counted;
use crate::command::common::{change, referrers};
use crate::command::undo::protect;
use crate::output::Report;
use crate::question;
use crate::terminal::{Progress, printable, quoted};

/// Number of a folder's secrets that are changed at once, so that they share the syncs of the Raft log.
const AT_ONCE: usize = 16;

pub const NOTHING_TO_PURGE: &str = "kv delete only hides versions, so it has no -purge. To remove a secret for \
    good: conclave kv metadata delete -purge PATH";

/// Deletes the `Data` or the `Metadata` of a secret, or of all secrets in a folder.
pub async fn run(
    target: &SecretPath,
    kind: Kind,
    recursive: bool,
    deletion: &Deletion,
    client: &Client,
) -> Result<Report, Failure> {
    let location = target.find_key(client).await?;
    let (location, command) = match kind {
        Kind::Metadata => (location.versioned()?, "kv metadata delete"),
        _ => (location, "kv delete"),
    };
    let only_hides = matches!(kind, Kind::Data) && location.version() == Version::Two;
    if only_hides && deletion.purge {
        return Err(Failure::usage(NOTHING_TO_PURGE));
    }

    if recursive {
        let folder = Folder::list(location, target, client).await?;
        return folder.delete(kind, only_hides, deletion, client).await;
    }

    if !only_hides && question::would_ask(deletion.yes) {
        confirm_one(&location, deletion, client).await?;
    }

    let path = location.path(kind);
    let answer = change::send(client, deletion.request(&path)).await?;
    if change::changed_nothing(&answer) {
        return Ok(unchanged(&answer, "deleted", &location, Some(command), client).await);
    }

    let report = change::done(&answer, &format!("Success! Data deleted (if it existed) at: {path}"));
    if !only_hides {
        return Ok(report);
    }
    let shown = quoted(&location.shown());
    Ok(report.with_hint(format!("To undo it: conclave kv undelete -versions=N {shown} (kv get shows N)")))
}

/// Asks for confirmation before a single secret is deleted with all its versions.
async fn confirm_one(location: &Location, deletion: &Deletion, client: &Client) -> Result<(), Failure> {
    let mut what = format!("Delete {}", location.shown());
    if location.version() == Version::Two {
        match client.send(Request::get(location.path(Kind::Metadata))).await {
            Ok(metadata) => {
                let versions = SecretMetadata::from_json(metadata.data())?.versions.len() as u64;
                what.push_str(&format!(" with {}", counted(versions, "version")));
            }
            // Nothing will be deleted.
            Err(error) if error.is_missing() => return Ok(()),
            Err(_) => what.push_str(" with all its versions"),
        }
    }

    deletion.confirm(&what, client).await
}

/// Restores the newest version of each secret in a folder.
pub async fn undelete_folder(target: &SecretPath, client: &Client) -> Result<Report, Failure> {
    let folder = Folder::list(target.find_key(client).await?.versioned()?, target, client).await?;
    let undelete = async |secret: &Location| {
        let metadata = client.send(Request::get(secret.path(Kind::Metadata))).await?;
        let newest =
            SecretMetadata::from_json(metadata.data()).map_or(0, |metadata| metadata.current_version);
        change::send(client, Request::put(secret.path(Kind::Undelete), versions_body(&[newest]))).await
    };
    let shown = folder.location.shown();
    Ok(match folder.change("restoring", undelete).await?.changed {
        0 => change::nothing(&format!("Nothing was restored: no secret at or below {shown} is deleted")),
        restored => Report::new(
            format!("Success! Restored {} at: {shown}\n", counted(restored, "secret")),
            &json!({ "restored": restored }),
        ),
    })
}

/// The secrets that a recursive command acts on.
struct Folder {
    location: Location,
    below: Vec<Location>,
    /// Whether a secret that has the folder's own name is included.
    with_own: bool,
}

impl Folder {
    async fn list(location: Location, typed: &SecretPath, client: &Client) -> Result<Self, Failure> {
        let _progress = Progress::start("Listing the secrets");
        let below = match scanned(&location, client).await {
            Some(secrets) => secrets,
            None => secrets_below(&location, usize::MAX, client).await?,
        };
        Ok(Self { location, below, with_own: !typed.names_a_folder() })
    }

    async fn delete(
        &self,
        kind: Kind,
        only_hides: bool,
        deletion: &Deletion,
        client: &Client,
    ) -> Result<Report, Failure> {
        let shown = self.location.shown();
        let found = self.below.len() as u64;
        let own = self.with_own.then_some(&self.location);
        protect::check(&self.below.iter().chain(own).map(Location::shown).collect::<Vec<_>>(), client)
            .await?;
        let is_harmless = found > 0 && referrers::check_deletion(&shown, self.with_own, client).await?;

        let mut what = format!("{} in {shown}/", counted(found, "secret"));
        if self.with_own {
            what.push_str(", and a secret of that name if there is one");
        }
        if only_hides && found > 0 {
            question::double_check(
                &printable(&format!("Delete the newest version of {what}?")),
                deletion.yes,
            )?;
        } else if found > 0 {
            deletion.confirm(&format!("Delete {what}"), client).await?;
        } else if self.with_own && !only_hides && question::would_ask(deletion.yes) {
            confirm_one(&self.location, deletion, client).await?;
        }

        // A secret may refer to another that goes first. That is no harm if the whole deletion has none.
        let delete = async |secret: &Location| {
            let request = deletion.request(secret.path(kind));
            change::send(client, if is_harmless { request.header(HEADER_FORCE, "true") } else { request })
                .await
        };
        let Outcome { changed: deleted, is_in_trash, warnings } = self.change("deleting", delete).await?;
        if deleted == 0 {
            let reason = match found {
                1.. => format!("all secrets in {shown}/ are deleted already"),
                0 if self.location.key().contains('*') => NO_PATTERNS.to_owned(),
                0 => format!("there is no secret to delete at or below {shown}"),
            };
            return Ok(change::nothing(&format!("Nothing was deleted: {reason}")));
        }

        let done = format!("Success! Deleted {} at: {shown}\n", counted(deleted, "secret"));
        let mut report = Report::new(done, &json!({ "deleted": deleted }));
        warnings.into_iter().for_each(|warning| report.warn(warning));
        let undo = if only_hides { Some("kv undelete") } else { is_in_trash.then_some("trash restore") };
        let folder = quoted(&if self.with_own { shown } else { shown + "/" });
        Ok(match undo {
            Some(undo) => report.with_hint(format!("To undo it: conclave {undo} -recursive {folder}")),
            None => report,
        })
    }

    /// Sends a request for each secret, in batches. Stops after the first batch in which one fails.
    async fn change(
        &self,
        doing: &str,
        send: impl AsyncFn(&Location) -> Result<Answer, Error>,
    ) -> Result<Outcome, Failure> {
        let progress = Progress::start("Working");
        let mut changed = 0;
        let mut is_in_trash = false;
        let mut warnings = BTreeSet::new();
        let own = self.with_own.then_some(std::slice::from_ref(&self.location));

        for secrets in self.below.chunks(AT_ONCE).chain(own) {
            let mut stopped = None;
            let answers = futures::future::join_all(secrets.iter().map(|secret| send(secret))).await;
            for (secret, answer) in secrets.iter().zip(answers) {
                let is_own = secret.key() == self.location.key();
                match answer {
                    Ok(answer) => {
                        changed += u64::from(!change::changed_nothing(&answer));
                        is_in_trash |= change::undo_hint(&answer).is_some();
                        // Other warnings, such as those of broken references, may be outdated when the whole folder is gone.
                        warnings.extend(
                            change::warnings(&answer)
                                .filter(|text| *text == WARNING_TRASH_OFF)
                                .map(str::to_owned),
                        );
                    }
                    Err(error) if error.is_missing() => {}
                    // A policy for `folder/*` need not cover a secret that has the folder's own name.
                    Err(error) if is_own && !self.below.is_empty() && error.is_denied() => {}
                    Err(error) => stopped = stopped.or(Some((secret.shown(), error))),
                }
            }

            let done = format!("{doing} {}", counted(changed, "secret"));
            if let Some((path, error)) = stopped {
                return Err(Failure::from(error).with_hint(&format!("Stopped at {path}, after {done}")));
            }
            progress.set(format!("Working: {changed} of {} secrets", self.below.len()));
        }
        Ok(Outcome { changed, is_in_trash, warnings })
    }
}

/// The result of a change to the secrets of a folder.
struct Outcome {
    changed: u64,
    /// Whether the trash has taken at least one secret.
    is_in_trash: bool,
    warnings: BTreeSet<String>,
}

const NO_PATTERNS: &str = "* is part of a name here, not a pattern";

/// Reports why nothing was `done` to a secret. `command` is a command that takes `-recursive`, to suggest if
/// the path is a folder.
pub async fn unchanged(
    answer: &Answer,
    done: &str,
    location: &Location,
    command: Option<&str>,
    client: &Client,
) -> Report {
    let shown = location.shown();
    // If the secret exists, the reason lies in the state of its versions, which the server's warnings explain.
    let of_versions = change::warnings(answer).collect::<Vec<_>>().join(". ");
    if !of_versions.is_empty() {
        return change::nothing(&format!("Nothing was {done} at {shown}: {of_versions}"));
    }

    let reason = if let Some((before, _)) = location.key().split_once('*') {
        let folder = location.at(before.rsplit_once('/').map_or("", |(folder, _)| folder));
        let described = describe_folder(&folder, command, client).await;
        described.map_or_else(|| NO_PATTERNS.to_owned(), |folder| format!("{NO_PATTERNS}. {folder}"))
    } else {
        let described = describe_folder(location, command, client).await;
        described.unwrap_or_else(|| format!("there is no secret at {shown}"))
    };
    change::nothing(&format!("Nothing was {done}: {reason}"))
}

/// Says how many secrets a folder has, and how `command` deletes them. Returns `None` if the path is not a
/// folder, or the caller may not list it.
pub async fn describe_folder(location: &Location, command: Option<&str>, client: &Client) -> Option<String> {
    let count = counted_below(location, client).await.filter(|count| *count != counted(0, "secret"))?;
    let shown = location.shown();

    let mut described = format!("{shown}/ is a folder with {count}");
    // A recursive command needs a folder below the mount, so none is suggested for the mount itself.
    if let Some(command) = command
        && !location.key().is_empty()
    {
        let folder = quoted(&format!("{shown}/"));
        described.push_str(&format!("\nTo delete all secrets in it: conclave {command} -recursive {folder}"));
    }
    Some(described)
}
