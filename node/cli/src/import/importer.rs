//! An import from a source server to a target server: counts what was imported, and lists what was not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use conclave_client::{Client, Error, Refusal, Request};
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use super::selection::Selection;
use crate::command::kv::object;
use crate::output::Report;

/// How often the progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The reason why an item is not imported without `--overwrite`.
pub const DIFFERS: &str =
    "it differs here and was not changed: -overwrite replaces it with that of the other server";

const NEW_IDS: &str = "mounts, entities, groups and aliases have new IDs, because this token lacks sudo on sys/import/* \
                       and identity/import/*: claims such as sub change, external groups have no members until these \
                       log in, and logins by aws roles get new entities. To keep the IDs, delete what was imported, \
                       and import with sudo";
/// Members of a request that no response has.
const WRITE_ONLY: [&str; 1] = ["password"];

pub struct Importer {
    from: Client,
    to: Client,
    pub selection: Selection,
    /// Overwrite items that differ at the target.
    pub overwrites: bool,
    /// Nothing is written.
    pub is_dry_run: bool,
    pub gaps: Gaps,
    /// Something was created with a new ID, because the token may not choose IDs.
    pub has_new_ids: bool,
    imported: BTreeMap<&'static str, u64>,
    /// The paths that a dry run would have written.
    planned: BTreeSet<String>,
    notes: Vec<String>,
    skipped: Vec<String>,
    deleted_versions: u64,
    printed: Instant,
}

/// Restrictions of the source that are missing at the target, so that a login could get more rights than before.
#[derive(Default)]
pub struct Gaps {
    /// A policy or a group is missing, which any login may lead to.
    pub is_everywhere: bool,
    /// The other server's accessors of the mounts at which a login would not lead to its entity.
    pub accessors: BTreeSet<String>,
    /// The source's accessors of mounts that are not imported, if their aliases could not be created.
    pub without_aliases: BTreeSet<String>,
}

/// The state of an item at the target after [`Importer::put`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Same,
    Differs,
    Refused,
}

/// Why something cannot be read or written.
pub enum ImportError {
    /// Only this item: an error message.
    Item(String),
    /// The whole import: a server does not respond, or reports an internal error.
    Fatal(Failure),
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        match error.refusal() {
            Some(refusal) if (400..500).contains(&refusal.status()) => Self::Item(reason(refusal)),
            None if matches!(error, Error::Configuration(_)) => Self::Item(error.to_string()),
            _ => Self::Fatal(error.into()),
        }
    }
}

impl Importer {
    pub fn new(from: Client, to: Client, selection: Selection) -> Self {
        Self {
            from,
            to,
            selection,
            overwrites: false,
            is_dry_run: false,
            gaps: Gaps::default(),
            has_new_ids: false,
            imported: BTreeMap::new(),
            planned: BTreeSet::new(),
            notes: Vec::new(),
            skipped: Vec::new(),
            deleted_versions: 0,
            printed: Instant::now(),
        }
    }

    /// Both clients, for concurrent requests.
    pub fn clients(&self) -> (Client, Client) {
        (self.from.clone(), self.to.clone())
    }

    /// The data at a path of the source. `None`: there is none, or it cannot be read, which is reported.
    pub async fn read_source(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        let found = read(&self.from, Request::get(path)).await;
        self.or_skip(path, found)
    }

    pub async fn read_target(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        let found = read(&self.to, Request::get(path)).await;
        self.or_skip(path, found)
    }

    /// As [`Importer::read_source`], if the path is selected.
    pub async fn selected(&mut self, path: &str) -> Result<Option<Value>, Failure> {
        if !self.selection.selects(path) {
            return Ok(None);
        }
        self.read_source(path).await
    }

    /// The selected names below a path of the other server.
    pub async fn names(&mut self, path: &str) -> Result<Vec<String>, Failure> {
        if !self.selection.overlaps(path) {
            return Ok(Vec::new());
        }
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
                self.skip(format!("{what}: {cause}"));
                Ok(T::default())
            }
            Err(ImportError::Fatal(failure)) => Err(failure),
        }
    }

    /// Writes an item that the target lacks, or that differs if overwriting is on.
    pub async fn put(&mut self, kind: &'static str, path: &str, body: Value) -> Result<Outcome, Failure> {
        self.put_over(|_| false, kind, path, body).await
    }

    /// As [`Importer::put`], but also overwrites an item that `is_default`, since no operator has written that.
    pub async fn put_over(
        &mut self,
        is_default: impl FnOnce(&Value) -> bool,
        kind: &'static str,
        path: &str,
        body: Value,
    ) -> Result<Outcome, Failure> {
        match self.read_target(path).await? {
            Some(target) if has_members(&target, &body) => return Ok(Outcome::Same),
            Some(target) if !self.overwrites && !is_default(&target) => {
                self.skip(format!("{path}: {DIFFERS}"));
                return Ok(Outcome::Differs);
            }
            _ => {}
        }
        if !self.write(kind, path, body.clone()).await? {
            return Ok(Outcome::Refused);
        }
        self.read_back(path, &body).await
    }

    /// Reports the members of a written item that this server has ignored.
    pub async fn read_back(&mut self, path: &str, body: &Value) -> Result<Outcome, Failure> {
        if self.is_dry_run {
            return Ok(Outcome::Same);
        }
        let target = self.read_target(path).await?.unwrap_or_default();
        let lost: Vec<&str> = differing(&target, body).filter(|name| !WRITE_ONLY.contains(name)).collect();
        if lost.is_empty() {
            return Ok(Outcome::Same);
        }
        self.skip(format!(
            "{path}: imported without {}, which this server does not keep: check that it is safe to use as it is",
            lost.join(", ")
        ));
        Ok(Outcome::Differs)
    }

    /// Writes to this server. A refusal is reported with its reason.
    pub async fn write(&mut self, kind: &'static str, path: &str, body: Value) -> Result<bool, Failure> {
        self.send(kind, path, Request::post(path, body)).await
    }

    /// As [`Importer::write`], for a request whose path is not that of the item.
    pub async fn send(&mut self, kind: &'static str, item: &str, request: Request) -> Result<bool, Failure> {
        let sent = self.attempt(request).await;
        let is_written = self.or_skip(item, sent.map(|()| true))?;
        if is_written {
            self.count_written(kind, item);
        }
        Ok(is_written)
    }

    /// Creates an item by `import`, which keeps its ID; or by `plain` with a new ID, if the token may not choose IDs.
    /// Returns the data of the response; `None`: it was refused.
    pub async fn create(
        &mut self,
        kind: &'static str,
        item: &str,
        import: Request,
        plain: Request,
    ) -> Result<Option<Value>, Failure> {
        if self.is_dry_run {
            self.count_written(kind, item);
            return Ok(Some(Value::Null));
        }
        let mut sent = self.to.send(import).await;
        if sent.as_ref().is_err_and(|error| error.status() == Some(403)) {
            sent = self.to.send(plain).await;
            if sent.is_ok() && !self.has_new_ids {
                self.has_new_ids = true;
                self.note(NEW_IDS);
            }
        }
        let data =
            self.or_skip(item, sent.map(|answer| Some(answer.data().clone())).map_err(ImportError::from))?;
        if data.is_some() {
            self.count_written(kind, item);
        }
        Ok(data)
    }

    /// Changes this server, unless this is a dry run. Nothing is reported.
    pub async fn attempt(&self, request: Request) -> Result<(), ImportError> {
        if !self.is_dry_run {
            self.to.send(request).await?;
        }
        Ok(())
    }

    pub fn count_written(&mut self, kind: &'static str, item: &str) {
        if self.is_dry_run {
            self.planned.insert(item.to_owned());
        }
        self.count(kind);
    }

    pub fn count(&mut self, kind: &'static str) {
        *self.imported.entry(kind).or_default() += 1;
        if self.printed.elapsed() >= PROGRESS_INTERVAL {
            self.printed = Instant::now();
            eprintln!("{}", self.imported());
        }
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

    fn imported(&self) -> String {
        let counts: Vec<String> =
            self.imported.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        if counts.is_empty() { "nothing".to_owned() } else { counts.join(", ") }
    }

    pub fn report(mut self, from: &str) -> Report {
        if self.deleted_versions > 0 {
            let versions = self.deleted_versions;
            self.skip(format!(
                "{versions} deleted versions of secrets: they cannot be read unless they are undeleted first"
            ));
        }
        let to = self.to.addresses().first().map(|to| (*to).to_owned()).unwrap_or_default();
        let verb = if self.is_dry_run { "Dry run, nothing was changed. Would import" } else { "Imported" };
        let mut text = format!("{verb} from {from} to {to}: {}\n", self.imported());
        let planned = Vec::from_iter(self.planned);
        for (heading, lines) in
            [("Would write", &planned), ("Different here", &self.notes), ("Not imported", &self.skipped)]
        {
            if !lines.is_empty() {
                let _written = writeln!(text, "\n{heading} ({}):\n  {}", lines.len(), lines.join("\n  "));
            }
        }
        let mut data = json!({ "taken": self.imported, "notes": self.notes, "left": self.skipped });
        if self.is_dry_run {
            data["would_write"] = planned.into();
        }
        Report::new(text, &data)
    }
}

/// As [`read`], where the status 500 is about the item: Vault refuses some reads with it.
pub async fn read_item(client: &Client, request: Request) -> Result<Option<Value>, ImportError> {
    match client.send(request).await {
        Ok(answer) => Ok(Some(answer.data().clone())),
        Err(error) if error.status() == Some(404) => Ok(None),
        Err(error) => Err(match error.refusal().filter(|refusal| refusal.status() == 500) {
            Some(refusal) => ImportError::Item(reason(refusal)),
            None => error.into(),
        }),
    }
}

/// The errors of a refusal in one line.
fn reason(refusal: &Refusal) -> String {
    let words = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { format!("refused with status {}", refusal.status()) } else { words }
}

/// The data of a response; `None`: not found.
pub async fn read(client: &Client, request: Request) -> Result<Option<Value>, ImportError> {
    match client.send(request).await {
        Ok(answer) => Ok(Some(answer.data().clone())),
        Err(error) if error.status() == Some(404) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub async fn names(client: &Client, path: &str) -> Result<Vec<String>, ImportError> {
    let listed = read(client, Request::list(path)).await?.unwrap_or_default();
    Ok(texts(&listed["keys"]).map(str::to_owned).collect())
}

/// The members that are set. An empty list counts as set.
pub fn set_members(data: &Value) -> Map<String, Value> {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Object(members) => !members.is_empty(),
        Value::Array(_) | Value::Bool(_) | Value::Number(_) => true,
    };
    let members = object(data).iter().filter(|(_, value)| is_set(value));
    members.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// The texts in a list.
pub fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// A text; empty if it is none.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether a value is missing, or is the zero of its type.
pub fn is_empty(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Bool(false))
        || value == &json!(0)
        || value == &json!("")
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}

/// Whether the target's item has all members of `body`.
pub fn has_members(target: &Value, body: &Value) -> bool {
    differing(target, body).next().is_none()
}

/// The members of `body` that the target's item lacks. Empty values may be missing; lists may be in another order.
fn differing<'v>(target: &'v Value, body: &'v Value) -> impl Iterator<Item = &'v str> {
    let sorted = |value: &Value| match value.as_array() {
        Some(list) => {
            let mut texts: Vec<String> = list.iter().map(Value::to_string).collect();
            texts.sort_unstable();
            json!(texts)
        }
        None => value.clone(),
    };
    let is_same = move |name: &str, value: &Value| {
        (is_empty(value) && is_empty(&target[name])) || sorted(value) == sorted(&target[name])
    };
    object(body).iter().filter(move |(name, value)| !is_same(name, value)).map(|(name, _)| name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_here_already_need_not_be_written() {
        let target = json!({ "a": ["x", "y"], "b": "", "c": 5, "more": 1 });
        for (body, is_here) in [
            (json!({ "a": ["y", "x"], "b": [], "d": false }), true),
            (json!({ "c": 0 }), false),
            (json!({ "a": ["x"] }), false),
            (json!({ "d": true }), false),
            (json!({}), true),
        ] {
            assert_eq!(has_members(&target, &body), is_here, "{body}");
        }
    }
}
