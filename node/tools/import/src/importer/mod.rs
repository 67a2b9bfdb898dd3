//! An import from a source server to a target server: counts what was imported, and lists what was not.

mod dry_run;
pub mod journal;
pub mod odd_policies;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use conclave_client::{Client, Request};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::Store;
use serde_json::{Value, json};

use crate::error::ImportError;
use crate::gaps::Gaps;
use crate::id_set::IdSet;
use crate::importer::journal::{Change, Journal};
use crate::json::{differing, has_members, lenient};
use crate::ledger::{Balance, Ledger};
use crate::offboarded::Offboarded;
use crate::progress::Progress;
use crate::refusals::{Refusals, Refused};
use crate::removal::Removal;
use crate::report::{Report, line};
use crate::responses::Listing;
use crate::selection::Selection;
use crate::server::Writer;
pub use crate::server::{Server, read, read_as, read_item};
use crate::stored::{Fate, Folder};

/// Maximum number of lines in one list of the report, for each kind of numerous items.
const LINES_MAX: u64 = 1_000;
/// The reason why an item is not imported without `--overwrite`.
pub const DIFFERS: &str =
    "it differs here and was not changed: -overwrite replaces it with that of the other server";

const NEW_IDS: &str = "mounts, entities, groups and aliases have new IDs, because this token lacks sudo on \
    sys/import/* and identity/import/*: claims such as sub change, external groups have no members until the \
    members log in, and logins by aws roles get new entities. To keep the IDs, delete what was imported, and \
    import with sudo";
/// Members of a request that responses never include.
pub const WRITE_ONLY: &[&str] = &[
    "bindpass",
    "client_secret",
    "client_tls_cert",
    "client_tls_key",
    "credentials",
    "oidc_client_secret",
    "password",
    "password_hash",
    "private_key",
    "provider_config",
    "secret_key",
    "service_account_jwt",
    "skip_jwks_validation",
    "token_reviewer_jwt",
];

pub struct Importer {
    from: Server,
    pub to: Client,
    pub writer: Writer,
    pub offboarded: Offboarded,
    /// The policies and mounts that were imported from other namespaces. Maps the path of each to its
    /// namespace.
    pub claims: BTreeMap<String, String>,
    /// The journal of a stored source. `None` if the source is a running server.
    pub journal: Option<Journal>,
    pub ledger: Ledger,
    /// What has become of the source's storage keys. It is set once an import from storage has finished.
    pub balance: Option<Balance>,
    /// The mounts that this import has disabled, or that a dry run would disable.
    pub disabled: BTreeSet<String>,
    /// The names of the ACL policies that this import has deleted, or that a dry run would delete.
    pub deleted_policies: BTreeSet<String>,
    pub progress: Progress,
    pub selection: Selection,
    /// Whether to overwrite items that differ at the target.
    pub overwrites: bool,
    /// Whether to write nothing.
    pub is_dry_run: bool,
    /// The refusals that the first pass of a dry run collects at its throwaway node, for the second pass.
    /// `None` in a real import.
    pub refusals: Option<Refusals>,
    /// The items of a running source that have a policy which cannot be imported. Their people should be kept
    /// from logging in.
    holders: Vec<odd_policies::Holder>,
    pub gaps: Gaps,
    /// The IDs of a stored source's entities, including the IDs that were merged into them.
    pub stored_entities: IdSet,
    /// Whether something was created with a new ID, because the token may not choose IDs.
    pub has_new_ids: bool,
    /// The number of imported items of each kind.
    imported: BTreeMap<String, u64>,
    /// The paths that a dry run would have written.
    planned: BTreeSet<String>,
    /// The report's lines for items that were imported with a difference.
    notes: Vec<String>,
    /// The report's lines for items that were not imported.
    skipped: Vec<String>,
    deleted_versions: u64,
    removed: Vec<String>,
    /// How many lines were offered to each list, by list and kind. This includes the lines beyond
    /// `LINES_MAX`.
    lines: BTreeMap<(List, &'static str), u64>,
}

/// The lists of the report that are limited to [`LINES_MAX`] lines of each kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Planned,
    Removed,
    Skipped,
}

/// The state of an item at the target after [`Importer::put`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Same,
    Differs,
    Refused,
}

impl Importer {
    pub fn new(from: Client, to: Client, selection: Selection) -> Self {
        Self {
            from: Server::Live(from),
            writer: Writer::new(to.clone()),
            to,
            offboarded: Offboarded::default(),
            claims: BTreeMap::new(),
            journal: None,
            ledger: Ledger::default(),
            balance: None,
            disabled: BTreeSet::new(),
            deleted_policies: BTreeSet::new(),
            progress: Progress::new(),
            selection,
            overwrites: false,
            is_dry_run: false,
            refusals: None,
            holders: Vec::new(),
            gaps: Gaps::default(),
            stored_entities: IdSet::default(),
            has_new_ids: false,
            imported: BTreeMap::new(),
            planned: BTreeSet::new(),
            notes: Vec::new(),
            skipped: Vec::new(),
            deleted_versions: 0,
            removed: Vec::new(),
            lines: BTreeMap::new(),
        }
    }

    pub fn from_storage(journal: Journal, to: Client, selection: Selection) -> Self {
        Self {
            from: Server::Stored(journal.source.clone()),
            journal: Some(journal),
            ..Self::new(to.clone(), to, selection)
        }
    }

    /// Returns the source and the target. They do not borrow the importer, so it can report while they
    /// are read.
    pub fn servers(&self) -> (Server, Server) {
        (self.source(), self.target())
    }

    pub fn source(&self) -> Server {
        self.from.clone()
    }

    pub fn target(&self) -> Server {
        Server::Live(self.to.clone())
    }

    pub fn is_stored(&self) -> bool {
        self.journal.is_some()
    }

    /// Returns the path of the source's namespace, or `None` for the root.
    pub fn namespace(&self) -> Option<&str> {
        Some(self.journal.as_ref()?.source.store.namespace().path.as_str()).filter(|path| !path.is_empty())
    }

    /// If `is_muted`, discards the cluster's warnings until the caller puts the returned writer back.
    pub fn mute(&mut self, is_muted: bool) -> Writer {
        let writer = if is_muted { Writer::new(self.to.clone()) } else { self.writer.clone() };
        std::mem::replace(&mut self.writer, writer)
    }

    /// Whether this import from storage has found none of the source's entities or groups at the target.
    pub fn has_only_new_identities(&self) -> bool {
        let is_first = self.journal.as_ref().is_some_and(|journal| journal.is_first);
        let has_found_some = ["entities as they were", "groups as they were"]
            .iter()
            .any(|kind| self.imported.contains_key(*kind));
        is_first && !self.overwrites && !has_found_some
    }

    pub fn store(&self) -> Option<Store> {
        Some(self.journal.as_ref()?.source.store.clone())
    }

    /// Translates the policy names of a token, an entity or a group from storage.
    pub fn translate_policies(&self, item: &mut Value) -> Result<(), ImportError> {
        self.journal
            .as_ref()
            .map_or(Ok(()), |journal| journal.source.translate_policies(item, &self.gaps.policies))
    }

    /// Returns the stored keys of the mount at `path`, or `None` if the source is a running server or has no
    /// such mount.
    pub fn folder(&self, path: &str) -> Option<Folder> {
        self.journal.as_ref()?.source.folder(path).cloned()
    }

    /// Notes what has become of a stored key.
    pub fn account(&mut self, key: &str, fate: Fate) -> Result<(), Failure> {
        self.journal.as_ref().map_or(Ok(()), |journal| self.ledger.note(&journal.source.store, key, fate))
    }

    /// Notes the same fate for several stored keys.
    pub fn account_all(&mut self, keys: &[String], fate: Fate) -> Result<(), Failure> {
        keys.iter().try_for_each(|key| self.account(key, fate))
    }

    /// Notes that the target has an item, so that its stored keys count as imported.
    pub fn settle(&mut self, path: &str) {
        if self.is_stored() {
            self.ledger.settled.insert(path.to_owned());
        }
    }

    /// Reads a path of the source. Returns `None` if there is no data, or if it cannot be read, which is
    /// reported.
    pub async fn read_source(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        let mut found = read(&self.from, Request::get(path)).await;
        if !self.is_stored()
            && (path.starts_with("auth/") || path.starts_with("identity/"))
            && let Ok(Some(item)) = &mut found
            && let Err(error) = odd_policies::translate(self, path, item).await
        {
            found = Err(error);
        }
        self.or_skip(path, found)
    }

    pub async fn read_target(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        let found = read(&self.target(), Request::get(path)).await;
        self.or_skip(path, found)
    }

    /// Like [`Importer::read_source`], but parses the response.
    pub async fn read_source_as<T: Response>(&mut self, path: &str) -> Result<Option<T>, Failure> {
        Ok(self.read_source(path).await?.as_ref().map(lenient))
    }

    /// Like [`Importer::read_target`], but parses the response.
    pub async fn read_target_as<T: Response>(&mut self, path: &str) -> Result<Option<T>, Failure> {
        Ok(self.read_target(path).await?.as_ref().map(lenient))
    }

    /// Like [`Importer::read_source`], but returns `None` if the path is not selected.
    pub async fn read_if_selected(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        if !self.selection.selects(path) {
            return Ok(None);
        }
        self.read_source(path).await
    }

    /// Lists the selected names below a path of the source.
    pub async fn selected_names(&mut self, path: &str) -> Result<Vec<String>, Failure> {
        if !self.selection.overlaps(path) {
            return Ok(Vec::new());
        }

        // This marks the folder as found, so that selecting an empty one is no error.
        self.selection.selects(path);
        let found = names(&self.from, path).await;
        let mut found = self.or_skip(path, found)?;
        found.retain(|name| self.selection.selects(&format!("{path}/{name}")));
        Ok(found)
    }

    /// Reports an item that failed, so that the import continues with the others.
    pub fn or_skip<T: Default>(&mut self, what: &str, found: Result<T, ImportError>) -> Result<T, Failure> {
        match found {
            Ok(found) => Ok(found),
            Err(ImportError::Item(cause)) => {
                self.skip(line(what, &cause.to_string()));
                Ok(T::default())
            }
            Err(ImportError::Fatal(failure)) => Err(failure),
        }
    }

    /// Writes an item that the target lacks, or that differs if overwriting is on.
    pub async fn put(&mut self, kind: &'static str, path: &str, body: Value) -> Result<Outcome, Failure> {
        let target = self.read_target(path).await?;
        self.replace(target, false, Removal::Delete(path.to_owned()), (kind, path), body).await
    }

    /// Like [`Importer::put`], but also overwrites an item for which `is_default` holds, since no operator
    /// has written that. The item is not deleted when it is gone at the source.
    pub async fn put_over(
        &mut self,
        is_default: impl FnOnce(&Value) -> bool,
        kind: &'static str,
        path: &str,
        body: Value,
    ) -> Result<Outcome, Failure> {
        let target = self.read_target(path).await?;
        // An interrupted run may have created a role, and not yet replaced the role ID that the target
        // generated for it. So the parts of a newly imported item may be overwritten.
        let has_new_parent = match (&self.journal, path.rsplit_once('/')) {
            (Some(journal), Some((parent, _))) => journal.is_fresh(parent),
            _ => false,
        };
        let is_default = has_new_parent || target.as_ref().is_some_and(is_default);
        self.replace(target, is_default, Removal::Setting, (kind, path), body).await
    }

    /// Writes `source` at `path` if the journal and the overwriting rules allow it. `target` is the item
    /// that is there now, and `is_default` says that no operator has written it.
    async fn replace(
        &mut self,
        mut target: Option<Value>,
        is_default: bool,
        removal: Removal,
        (kind, path): (&'static str, &str),
        source: Value,
    ) -> Result<Outcome, Failure> {
        let change = self.detect_change(path, &source, target.as_ref()).await?;
        // A dry run cannot read the settings of a mount that it has not created.
        if target.is_none() && self.take_refusal(&Refused::Needless(path.to_owned())).is_some() {
            target = Some(source.clone());
        }

        let body = match (change, &target, &self.journal) {
            // Members that the target did not keep are still missing, so they are reported again.
            (Change::Unchanged, Some(target), Some(journal)) if journal.is_untouched(path, target) => {
                return Ok(self.compare(path, &source, target));
            }
            (Change::Unchanged, ..) => return Ok(Outcome::Same),
            (Change::Conflict, ..) => return Ok(Outcome::Differs),
            (Change::DeletedHere, ..) => return Ok(Outcome::Refused),
            (Change::Changed, Some(target), Some(journal)) => journal.update(path, &source, target),
            (_, Some(target), _) if has_members(target, &source) => {
                self.keep_refusal(Refused::Needless(path.to_owned()), "");
                self.record_intent(path, removal).await?;
                self.record_written(path, &source, target).await?;
                return Ok(Outcome::Same);
            }
            (_, Some(_), _) if !self.overwrites && !is_default => {
                self.skip(format!("{path}: {DIFFERS}"));
                return Ok(Outcome::Differs);
            }
            _ => source.clone(),
        };

        self.record_intent(path, removal).await?;
        if !self.write(kind, path, body).await? {
            // The update was refused, so the target's role may allow what the source's no longer does. The role
            // must therefore be removed.
            if change == Change::Changed && (path.starts_with("auth/") || path.contains("/roles/")) {
                self.withdraw(path);
            }
            return Ok(Outcome::Refused);
        }

        if self.is_dry_run {
            return Ok(self.rehearsed_outcome(path));
        }
        let target = self.read_target(path).await?.unwrap_or_default();
        self.record_written(path, &source, &target).await?;
        Ok(self.compare(path, &source, &target))
    }

    /// Reads a written item back, and reports the members that the target has ignored.
    pub async fn read_back(&mut self, path: &str, body: &Value) -> Result<Outcome, Failure> {
        if self.is_dry_run {
            return Ok(self.rehearsed_outcome(path));
        }
        let target = self.read_target(path).await?.unwrap_or_default();
        Ok(self.compare(path, body, &target))
    }

    /// Reports the members of `body` that the target's item does not have.
    fn compare(&mut self, path: &str, body: &Value, target: &Value) -> Outcome {
        let lost: Vec<&str> = differing(target, body).filter(|name| !WRITE_ONLY.contains(name)).collect();
        if lost.is_empty() {
            return Outcome::Same;
        }
        self.keep_refusal(Refused::Members(path.to_owned()), &lost.join(", "));
        self.report_lost(path, &lost.join(", "))
    }

    /// In a dry run, reports the members that the throwaway node has not kept.
    fn rehearsed_outcome(&mut self, path: &str) -> Outcome {
        let lost = self.take_refusal(&Refused::Members(path.to_owned()));
        lost.map_or(Outcome::Same, |lost| self.report_lost(path, &lost.to_string()))
    }

    fn report_lost(&mut self, path: &str, members: &str) -> Outcome {
        self.skip(format!("{path}: imported without {members}, which this server does not keep: check that it is safe to use as it is"));
        Outcome::Differs
    }

    /// Writes to the target, and returns whether that worked. A refusal is reported with its reason.
    pub async fn write(&mut self, kind: &'static str, path: &str, body: Value) -> Result<bool, Failure> {
        self.send(kind, path, Request::post(path, body)).await
    }

    /// Like [`Importer::write`], for a request whose path differs from the item's.
    pub async fn send(&mut self, kind: &'static str, item: &str, request: Request) -> Result<bool, Failure> {
        let sent = self.attempt_for(item, request).await;
        let is_written = self.or_skip(item, sent.map(|()| true))?;
        if is_written {
            self.count_written(kind, item);
        }
        Ok(is_written)
    }

    /// Creates an item with the request `import`, which keeps its ID. If the token may not choose IDs, uses
    /// `plain`, which gives it a new one. `path` is where the item is updated. Returns the response's data,
    /// which may have the new ID, or `None` if the item was refused.
    pub async fn create(
        &mut self,
        kind: &'static str,
        item: &str,
        path: &str,
        import: Request,
        plain: Request,
    ) -> Result<Option<Value>, Failure> {
        let sent = if self.is_dry_run { Ok(Value::Null) } else { self.send_either(import, plain).await };
        let sent = self.rehearse_result(path, path, sent);
        let data = self.or_skip(item, sent.map(Some))?;
        if data.is_some() {
            self.count_written(kind, item);
        }
        Ok(data)
    }

    /// Sends `import`, or else `plain` if the token may not choose IDs. Returns the response's data.
    async fn send_either(&mut self, import: Request, plain: Request) -> Result<Value, ImportError> {
        let mut sent = self.writer.send(import).await;
        if !self.is_stored() && sent.as_ref().is_err_and(|error| error.is_denied()) {
            sent = self.writer.send(plain).await;
            if sent.is_ok() && !self.has_new_ids {
                self.has_new_ids = true;
                self.note(NEW_IDS);
            }
        }
        Ok(sent?.data().clone())
    }

    /// Sends a change to the target, unless this is a dry run. A refusal is returned, not reported.
    pub async fn attempt(&mut self, request: Request) -> Result<(), ImportError> {
        let item = request.path().to_owned();
        self.attempt_for(&item, request).await
    }

    /// Like [`Importer::attempt`], for one of several items that are written at one path.
    pub async fn attempt_for(&mut self, item: &str, request: Request) -> Result<(), ImportError> {
        let path = request.path().to_owned();
        let sent = if self.is_dry_run { Ok(()) } else { self.writer.send(request).await.map(drop) };
        self.rehearse_result(&path, item, sent.map_err(ImportError::from))
    }

    /// Counts a written item, and lists it in a dry run.
    pub fn count_written(&mut self, kind: &'static str, item: &str) {
        if self.is_dry_run {
            self.planned.insert(item.to_owned());
        }
        self.settle(item);
        self.count(kind);
    }

    /// Counts a written item like [`Importer::count_written`], but in bounded memory.
    pub fn count_one_of_many(&mut self, kind: &'static str, item: &str) {
        if self.is_dry_run && self.has_room(List::Planned, kind) {
            self.planned.insert(item.to_owned());
        }
        self.count(kind);
    }

    pub fn count_removed(&mut self, item: &str) {
        if let Some(name) = item.strip_prefix("sys/policies/acl/") {
            self.deleted_policies.insert(name.to_owned());
        }
        if self.has_room(List::Removed, "items") {
            self.removed.push(item.to_owned());
        }
    }

    /// Whether this import has removed the item above `path`, such as the role of a role ID. A dry run needs
    /// this, because it removes nothing, so both items can still be read.
    pub fn has_removed_parent(&self, path: &str) -> bool {
        path.rsplit_once('/').is_some_and(|(parent, _)| self.removed.iter().any(|item| item == parent))
    }

    /// Reports an item like [`Importer::skip`], but in bounded memory.
    pub fn skip_one_of_many(&mut self, kind: &'static str, message: String) {
        if self.has_room(List::Skipped, kind) {
            self.skip(message);
        }
    }

    /// Counts one more line of this kind for a list, and returns whether the list may show it.
    fn has_room(&mut self, list: List, kind: &'static str) -> bool {
        let count = self.lines.entry((list, kind)).or_default();
        *count += 1;
        *count <= LINES_MAX
    }

    pub fn count(&mut self, kind: &str) {
        *self.imported.entry(kind.to_owned()).or_default() += 1;
        self.progress.show(|| match &self.journal {
            Some(journal) => {
                format!(
                    "{} of {} stored keys; {}",
                    self.ledger.noted_count,
                    journal.source.store.count(),
                    counts(&self.imported)
                )
            }
            None => counts(&self.imported),
        });
    }

    /// Counts the deleted versions of imported secrets, which could still be undeleted at the source.
    pub fn count_deleted(&mut self, versions: u64) {
        self.deleted_versions += versions;
    }

    /// Reports an item that is not imported, and why.
    pub fn skip(&mut self, message: impl Into<String>) {
        self.skipped.push(message.into());
    }

    /// Reports an item that was imported with a difference.
    pub fn note(&mut self, message: impl Into<String>) {
        self.notes.push(message.into());
    }

    /// Returns the report. If the work has failed, prints the report so far to standard error, and returns
    /// the failure.
    pub fn finish(self, from: &str, work: Result<(), Failure>) -> Result<Report, Failure> {
        let completed = match work {
            Ok(()) => self.selection.expect_all_found(),
            Err(failure) => {
                Err(failure.with_hint("The import stopped early. Run the command again to continue it."))
            }
        };

        let report = self.report(from);
        if completed.is_err() {
            eprintln!("{}", report.text);
        }
        completed.map(|()| report)
    }

    fn report(mut self, from: &str) -> Report {
        self.notes.extend(self.writer.take_warnings());
        if self.deleted_versions > 0 {
            let versions = self.deleted_versions;
            self.skip(format!(
                "{versions} deleted versions of secrets: they cannot be read unless they are undeleted first"
            ));
        }

        let to = self.to.addresses().first().map(|to| (*to).to_owned()).unwrap_or_default();
        let verb = if self.is_dry_run { "Dry run, nothing was changed. Would import" } else { "Imported" };
        let mut text = format!("{verb} from {from} to {to}: {}\n", counts(&self.imported));

        let mut planned = Vec::from_iter(self.planned);
        for ((list, kind), count) in self.lines.iter().filter(|(_, count)| **count > LINES_MAX) {
            let lines = match list {
                List::Planned => &mut planned,
                List::Removed => &mut self.removed,
                List::Skipped => &mut self.skipped,
            };
            lines.push(format!("and {} more {kind}", count - LINES_MAX));
        }
        self.skipped.extend(self.balance.iter().flat_map(Balance::left));

        let removed = if self.is_dry_run { "Would revoke or delete" } else { "Revoked or deleted" };
        for (heading, lines) in [
            ("Would write", &planned),
            (removed, &by_folder(&self.removed)),
            ("Different here", &self.notes),
            ("Not imported", &self.skipped),
        ] {
            if !lines.is_empty() {
                let _written = writeln!(text, "\n{heading} ({}):\n  {}", lines.len(), lines.join("\n  "));
            }
        }

        let mut data = json!({ "taken": self.imported, "notes": self.notes, "left": self.skipped });
        if self.is_dry_run {
            data["would_write"] = planned.into();
        }
        if let Some(balance) = &self.balance {
            text.push_str(&balance.text());
            data["keys"] = balance.json();
            data["removed"] = self.removed.into();
        }
        Report::new(text, data)
    }
}

/// Returns the report's lines for `paths`. A folder with many of them, as with tokens, gets a single line.
fn by_folder(paths: &[String]) -> Vec<String> {
    const NAMED_MAX: usize = 10;
    let mut folders = BTreeMap::<&str, Vec<String>>::new();
    for path in paths {
        let folder = path.trim_end_matches('/').rsplit_once('/').map_or(path.as_str(), |(folder, _)| folder);
        folders.entry(folder).or_default().push(path.clone());
    }

    let lines = folders.into_iter().flat_map(|(folder, paths)| match paths.len() {
        0..=NAMED_MAX => paths,
        count => vec![format!("{count} in {folder}/: -format=json names them")],
    });
    lines.collect()
}

fn counts(imported: &BTreeMap<String, u64>) -> String {
    let counts: Vec<String> = imported.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
    if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") }
}

/// Lists the names below a path of a server.
pub async fn names(server: &Server, path: &str) -> Result<Vec<String>, ImportError> {
    let listed = read(server, Request::list(path)).await?.unwrap_or_default();
    Ok(lenient::<Listing>(&listed).keys.0)
}
