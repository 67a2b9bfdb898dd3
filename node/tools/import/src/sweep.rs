//! Removes the items that an earlier import has brought, but that this import has not *offered*, that is,
//! marked as still wanted. Such an item is gone at the source, or may no longer be imported.
//!
//! A journal entry is ended only after its item is removed, so the next sweep completes an interrupted one.

use std::cmp::Reverse;

use conclave_client::{ErrorKind, Request};
use conclave_toolkit::failure::Failure;
use futures::stream::{self, StreamExt as _};
use serde_json::json;

use crate::batches::{Status, as_dry_run, deliver};
use crate::error::ImportError;
use crate::error::reason;
use crate::importer::journal::{BATCHED, Journal, Note, SINGLE};
use crate::importer::{Importer, read, read_item};
use crate::removal::Removal;
use crate::stored::kv;

const CONCURRENCY: usize = 32;

/// Decides about an item that was not offered. Returns the note to carry out, which it may have changed, or
/// `None` to leave the item alone.
pub type Choice<'c> = &'c dyn Fn(&Importer, Note) -> Option<Note>;

enum Swept {
    Removed,
    /// There was nothing to remove.
    Forgotten,
    /// The item was deleted at the target, while the source still has it. Its journal entry stays, so that
    /// the deletion is remembered.
    Remembered,
}

impl Importer {
    /// Sweeps the selected items whose paths begin with `prefix`, in the mounts that both servers have.
    pub async fn sweep(&mut self, prefix: &str) -> Result<(), Failure> {
        self.sweep_by(true, &|importer, note| importer.chosen(prefix, note)).await
    }

    /// Like `sweep`, but only for single items. Use it for a folder without batched items, whose journal
    /// entries take long to read.
    pub async fn sweep_singles(&mut self, prefix: &str) -> Result<(), Failure> {
        self.sweep_by(false, &|importer, note| importer.chosen(prefix, note)).await
    }

    fn chosen(&self, prefix: &str, note: Note) -> Option<Note> {
        moved(self.journal.as_ref()?, note).filter(|note| {
            note.path.starts_with(prefix)
                && self.selection.covers(&note.path)
                && self.ledger.settled.contains(&note.mount.1)
        })
    }

    /// Removes the items that were not offered and that `choose` accepts.
    pub async fn sweep_by(&mut self, with_batches: bool, choose: Choice<'_>) -> Result<(), Failure> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        journal.sort_offers();

        // The entries of batched items are read from the journal, page by page.
        let (mut page, mut swept, mut compared) =
            ((with_batches && !journal.is_first).then(|| json!({ "group": BATCHED })), Vec::new(), 0);
        while let (Some(request), Some(journal)) = (page.take(), &self.journal) {
            let (entries, next) = journal.lookup(request).await?;
            let mut gone = Vec::new();
            page = next;
            compared += entries.len();
            for (id, entry) in &entries {
                let is_removed = entry.fingerprint.as_deref() == Some("");
                if !journal.is_offered(*id)
                    && !is_removed
                    && let Some(note) = choose(self, journal.open_note(*id, entry)?)
                {
                    gone.push((*id, note));
                }
            }
            swept.extend(gone.iter().map(|(id, _)| *id));
            for (_, note, cause) in self.remove_all(BATCHED, gone).await? {
                self.report_kept(&note, &cause);
            }
            self.progress.show(|| format!("Looking for what is gone there: {compared} compared"));
        }

        // The entries of single items are in memory.
        let Some(journal) = &self.journal else { return Ok(()) };
        let singles = journal
            .singles
            .iter()
            .filter(|(id, note)| !journal.is_offered(**id) && !matches!(note.removal, Removal::Mount(_)));
        let mut gone =
            Vec::from_iter(singles.filter_map(|(id, note)| Some((*id, choose(self, note.clone())?))));

        // Remove the newest first, because later items may depend on earlier ones. An update can reverse that
        // dependency, so refused removals are tried once more.
        gone.sort_by_key(|(_, note)| Reverse(note.single.as_ref().map(|single| single.order)));
        let mut refused = Vec::new();
        for one in gone {
            swept.push(one.0);
            refused.extend(self.remove_all(SINGLE, vec![one]).await?);
        }
        for (id, note, _) in refused {
            for (_, note, cause) in self.remove_all(SINGLE, vec![(id, note)]).await? {
                self.report_kept(&note, &cause);
            }
        }

        // A later sweep of this run must not report them again.
        if let Some(journal) = &mut self.journal {
            swept.into_iter().for_each(|id| journal.offer(id));
        }
        Ok(())
    }

    fn report_kept(&mut self, note: &Note, cause: &str) {
        let line = format!(
            "{}: it is gone there, or can no longer be imported, but is still here: {cause}",
            note.path
        );
        self.skip_one_of_many("removals", line);
    }

    /// Removes these items and ends their journal entries. Returns the items that are still at the target,
    /// each with the reason.
    async fn remove_all(
        &mut self,
        group: &str,
        gone: Vec<(u128, Note)>,
    ) -> Result<Vec<(u128, Note, String)>, Failure> {
        let Some(journal) = self.journal.as_mut().filter(|_| !gone.is_empty()) else { return Ok(Vec::new()) };
        if !self.is_dry_run {
            // This empty write fails if another import has taken over, whose items would all seem to be gone.
            journal.write(group, Vec::new()).await?;
        }

        let removals = gone.iter().map(|(id, note)| self.remove(*id, note));
        let results: Vec<_> = stream::iter(Vec::from_iter(removals)).buffered(CONCURRENCY).collect().await;

        let (mut ended, mut kept) = (Vec::new(), Vec::new());
        for ((id, note), result) in gone.into_iter().zip(results) {
            match result {
                Ok(Swept::Remembered) => {}
                Ok(swept) => {
                    if matches!(swept, Swept::Removed) {
                        self.count_removed(&note.path);
                    }
                    ended.push((id, note.is_final.then(Note::default)));
                }
                Err(ImportError::Item(cause)) => kept.push((id, note, cause.to_string())),
                Err(ImportError::Fatal(failure)) => return Err(failure),
            }
        }

        if let Some(journal) = self.journal.as_mut().filter(|_| !self.is_dry_run) {
            journal.write(group, ended).await?;
        }
        Ok(kept)
    }

    async fn remove(&self, id: u128, note: &Note) -> Result<Swept, ImportError> {
        let (from, to) = self.clients();
        let request = match &note.removal {
            Removal::None | Removal::Mount(_) => return Ok(Swept::Forgotten),
            Removal::Keep(advice) => return Err(ImportError::item(advice)),
            Removal::Setting if self.has_removed_parent(&note.path) => return Ok(Swept::Forgotten),
            Removal::Setting => {
                return match read_item(&to, Request::get(&note.path)).await {
                    Ok(Some(_)) => Err(ImportError::item("change or delete it here")),
                    Ok(None) | Err(ImportError::Item(_)) => Ok(Swept::Forgotten),
                    Err(fatal) => Err(fatal),
                };
            }
            Removal::Delete(path)
                if note.single.is_some()
                    && !matches!(read(&from, Request::get(path)).await, Ok(None))
                    && matches!(read_item(&to, Request::get(path)).await, Ok(None)) =>
            {
                return Ok(Swept::Remembered);
            }
            Removal::Secret => return self.remove_secret(id, note).await,
            _ if self.is_dry_run => return Ok(Swept::Removed),
            Removal::Delete(path) => Request::delete(path),
            Removal::Post(path, body) => Request::post(path, body.clone()),
        };

        let Err(error) = self.writer.send(request).await else { return Ok(Swept::Removed) };
        match error.refusal() {
            Some(refusal) if refusal.code().is_absent() => Ok(Swept::Forgotten),
            // Such a failure, as of a database that does not respond, must not hold up the other revocations.
            Some(refusal) if matches!(refusal.code().kind(), ErrorKind::Internal | ErrorKind::Upstream) => {
                Err(ImportError::item(reason(refusal)))
            }
            _ => Err(error.into()),
        }
    }

    async fn remove_secret(&self, id: u128, note: &Note) -> Result<Swept, ImportError> {
        let Some(journal) = &self.journal else { return Ok(Swept::Remembered) };
        let mut entry = journal.entry(BATCHED, id, None);
        entry["data"] = json!({ "path": note.path, "deleted": true });
        let body = journal.batch(self.overwrites, false);
        let body = if self.is_dry_run { as_dry_run(body) } else { body };
        let result = deliver(self.writer.clone(), kv::ROUTE.to_owned(), body, vec![entry])
            .await?
            .pop()
            .unwrap_or_default();
        match result.status.known() {
            Some(Status::Ended) => Ok(Swept::Removed),
            Some(Status::Differs) => Err(ImportError::item("it has changed here: -overwrite deletes it")),
            _ => Err(ImportError::item(result.error.unwrap_or_default())),
        }
    }
}

/// Updates a note's paths to where its mount is now. Returns `None` if the source no longer has the mount.
fn moved(journal: &Journal, mut note: Note) -> Option<Note> {
    let now = &journal.source.folders().find(|folder| folder.uuid == note.mount.0)?.path;
    let then = std::mem::replace(&mut note.mount.1, now.clone());
    let removal = match &mut note.removal {
        Removal::Delete(path) | Removal::Post(path, _) => Some(path),
        _ => None,
    };
    for path in removal.into_iter().chain([&mut note.path]).filter(|path| path.starts_with(&then)) {
        path.replace_range(..then.len(), now);
    }
    Some(note)
}
