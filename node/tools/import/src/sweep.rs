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
use crate::error::{ImportError, reason};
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
        self.sweep_by(true, &|importer, note| importer.choose_below(prefix, note)).await
    }

    /// Like `sweep`, but only for single items. Use it for a folder without batched items, whose journal
    /// entries take long to read.
    pub async fn sweep_singles(&mut self, prefix: &str) -> Result<(), Failure> {
        self.sweep_by(false, &|importer, note| importer.choose_below(prefix, note)).await
    }

    /// The [`Choice`] of [`Importer::sweep`]. Returns the note with the present paths of its mount.
    fn choose_below(&self, prefix: &str, note: Note) -> Option<Note> {
        follow_mount(self.journal.as_ref()?, note).filter(|note| {
            note.path.starts_with(prefix)
                && self.selection.covers(&note.path)
                && self.ledger.settled.contains(&note.mount.1)
        })
    }

    /// Removes the items that were not offered and that `choose` accepts.
    pub async fn sweep_by(&mut self, with_batches: bool, choose: Choice<'_>) -> Result<(), Failure> {
        let Some(journal) = &mut self.journal else { return Ok(()) };
        journal.sort_offers();

        let mut swept = Vec::new();
        if with_batches && !journal.is_first {
            swept = self.remove_gone_batched(choose).await?;
        }
        swept.extend(self.remove_gone_singles(choose).await?);

        // A later sweep of this run must not report these items again.
        if let Some(journal) = &mut self.journal {
            for id in swept {
                journal.offer(id);
            }
        }
        Ok(())
    }

    /// Sweeps the batched items, whose entries are read from the journal page by page. Returns the IDs of the
    /// items that it has tried to remove.
    async fn remove_gone_batched(&mut self, choose: Choice<'_>) -> Result<Vec<u128>, Failure> {
        let mut swept = Vec::new();
        let mut compared = 0;
        let mut page = Some(json!({ "group": BATCHED }));
        while let (Some(request), Some(journal)) = (page.take(), &self.journal) {
            let (entries, next) = journal.lookup(request).await?;
            page = next;
            compared += entries.len();

            let mut gone = Vec::new();
            for (id, entry) in &entries {
                let is_removed = entry.fingerprint.as_deref() == Some("");
                if !journal.is_offered(*id)
                    && !is_removed
                    && let Some(note) = choose(self, journal.open_note(*id, entry)?)
                {
                    swept.push(*id);
                    gone.push((*id, note));
                }
            }

            for (_, note, cause) in self.remove_all(BATCHED, gone).await? {
                self.report_kept(&note, &cause);
            }
            self.progress.show(|| format!("Looking for what is gone there: {compared} compared"));
        }
        Ok(swept)
    }

    /// Sweeps the single items, whose entries are in memory. Returns the IDs of the items that it has tried to
    /// remove.
    async fn remove_gone_singles(&mut self, choose: Choice<'_>) -> Result<Vec<u128>, Failure> {
        let Some(journal) = &self.journal else { return Ok(Vec::new()) };
        let singles = journal
            .singles
            .iter()
            .filter(|(id, note)| !journal.is_offered(**id) && !matches!(note.removal, Removal::Mount(_)));
        let mut gone =
            Vec::from_iter(singles.filter_map(|(id, note)| Some((*id, choose(self, note.clone())?))));

        // Remove the newest first, because later items may depend on earlier ones.
        gone.sort_by_key(|(_, note)| Reverse(note.single.as_ref().map(|single| single.order)));
        let mut swept = Vec::new();
        let mut refused = Vec::new();
        for (id, note) in gone {
            swept.push(id);
            refused.extend(self.remove_all(SINGLE, vec![(id, note)]).await?);
        }

        // After an update, an earlier item may depend on a later one. So refused removals are tried once more.
        for (id, note, _) in refused {
            for (_, note, cause) in self.remove_all(SINGLE, vec![(id, note)]).await? {
                self.report_kept(&note, &cause);
            }
        }
        Ok(swept)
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
        if gone.is_empty() || !self.is_stored() {
            return Ok(Vec::new());
        }
        if let Some(journal) = self.writable_journal() {
            // This empty write fails if another import has taken over. The sweep must then stop, because that
            // import's items would all seem to be gone at the source.
            journal.write(group, Vec::new()).await?;
        }

        let removals = gone.iter().map(|(id, note)| self.remove(*id, note));
        let results: Vec<_> = stream::iter(Vec::from_iter(removals)).buffered(CONCURRENCY).collect().await;

        let mut ended = Vec::new();
        let mut kept = Vec::new();
        for ((id, note), result) in gone.into_iter().zip(results) {
            match result {
                Ok(Swept::Remembered) => {}
                Ok(swept) => {
                    if matches!(swept, Swept::Removed) {
                        self.count_removed(&note.path);
                    }
                    // A final entry stays, with an empty note, so that the item is never imported again.
                    ended.push((id, note.is_final.then(Note::default)));
                }
                Err(ImportError::Item(cause)) => kept.push((id, note, cause.to_string())),
                Err(ImportError::Fatal(failure)) => return Err(failure),
            }
        }

        if let Some(journal) = self.writable_journal() {
            journal.write(group, ended).await?;
        }
        Ok(kept)
    }

    /// Carries out the removal in a note. A dry run only predicts the result.
    async fn remove(&self, id: u128, note: &Note) -> Result<Swept, ImportError> {
        let (from, to) = self.servers();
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
            // A failure such as a database that does not respond concerns only this item, and must not hold up
            // the other revocations.
            Some(refusal) if matches!(refusal.code().kind(), ErrorKind::Internal | ErrorKind::Upstream) => {
                Err(ImportError::item(reason(refusal)))
            }
            _ => Err(error.into()),
        }
    }

    /// Deletes a secret through the import route, which checks that it has not changed at the target.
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
fn follow_mount(journal: &Journal, mut note: Note) -> Option<Note> {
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
