//! What the server needs to apply policies in IAM's language: a request as a question to them, and lists and events without the
//! secrets that they hide.
//!
//! Nothing here reads a record unless the caller has such a policy, or the mount has had a secret with one.

use conclave_access::policy::iam::{Action, Actions, Document, Question};
use conclave_access::policy::{Access, Caller, Permit, Right};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::crypto::Kind;
use conclave_kernel::paging::Page;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, PlanOutcome, Query, Reply, Request};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};

use crate::records::Address;
use crate::rights::actions::Asked;
pub use crate::rights::reaches;
use crate::rights::{self, Place, resource};
use crate::store::{Location, Secret};
use crate::v2::{Meta, whole};
use crate::{aws, cloud, dialects, nothing_listed};

/// Names that are fetched at a time at least, to fill a page of a list.
const FETCHED_MIN: usize = 256;

/// What a request is about, if statements have a say.
pub struct Target<'a> {
    mount: &'a Mount,
    folder: Option<&'a str>,
    name: &'a str,
    meta: Option<Meta>,
}

/// How a request is put.
#[derive(Clone, Copy)]
pub enum Dialect {
    Vault,
    Aws(Action),
    /// As Vault's, with fields that say nothing here.
    Other,
}

impl Dialect {
    pub fn of(query: &Query) -> Self {
        match query.first(cloud::ACTION).filter(|_| dialects::is_asked(query)) {
            None => Self::Vault,
            Some(name) => Action::find(name).map_or(Self::Other, Self::Aws),
        }
    }
}

impl<'a> Target<'a> {
    /// `has_statements`: the caller has policies in IAM's language. `None`: the ACL alone decides.
    pub fn find(
        ctx: &Context<'_>,
        table: &'a MountTable,
        (operation, path): (Operation, &'a str),
        has_statements: bool,
    ) -> Result<Option<Self>, Error> {
        let Some((mount, rest)) = table.resolve(path) else { return Ok(None) };
        if !(has_statements || mount.record.has_resource_policies) || !mount.is_kv() {
            return Ok(None);
        }
        let (folder, name) = split(mount, rest);
        let mut target = Self { mount, folder, name: name.trim_end_matches('/'), meta: None };
        let asked = target.asked(operation);
        if !asked.is_for_statements() {
            return Ok(None);
        }
        if let Some(path) = target.path().filter(|_| asked.is_about_one_secret()) {
            target.meta = whole::meta(ctx, mount, &path)?;
        }
        Ok((has_statements || resource::has_policy(target.meta.as_ref())).then_some(target))
    }

    /// Of a secret with versions.
    fn path(&self) -> Option<SecretPath> {
        self.folder.and_then(|_| SecretPath::parse(self.name).ok())
    }

    fn asked(&self, operation: Operation) -> Asked<'a> {
        Asked { operation, creates: false, folder: self.folder, name: self.name, action: None, fields: None }
    }

    /// `fields` are those of the body or the query; `None`: they may be any.
    pub fn question(
        &self,
        ctx: &Context<'_>,
        (operation, creates): (Operation, bool),
        dialect: Dialect,
        fields: Option<&Map<String, Value>>,
    ) -> Result<Question, Error> {
        let (action, fields) = match dialect {
            Dialect::Vault => (None, fields),
            Dialect::Aws(action) => (Some(action), fields),
            Dialect::Other => (None, None),
        };
        let asked = Asked { creates, action, fields, ..self.asked(operation) };
        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        Ok(resource::question(&settings, self.mount, &asked, self.meta.as_ref()))
    }

    /// Makes a change conflict if the facts that statements have judged it by change first (I7).
    pub fn guard(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let metadata =
            self.path().map(|path| Address::of(ctx.barrier, Kind::KvMeta, self.mount.uuid(), &path).key);
        for key in metadata.into_iter().chain([CloudApis::record_key()]) {
            let revision = ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision);
            txn.require(key, revision);
        }
        Ok(())
    }
}

/// The folder of KV v2, and what follows it.
fn split<'p>(mount: &Mount, rest: &'p str) -> (Option<&'p str>, &'p str) {
    match rest.split_once('/') {
        _ if !mount.is_versioned() => (None, rest),
        Some((folder, name)) => (Some(folder), name),
        None => (Some(rest), ""),
    }
}

/// The question about an access that is only asked about, as by `sys/policies/explain`.
pub fn question_of(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    (access, action): (&Access<'_>, Option<Action>),
) -> Result<Option<Question>, Error> {
    if caller.is_root() {
        return Ok(None);
    }
    let has_statements = caller.acl().has_statements() || action.is_some();
    let target = Target::find(ctx, table, (access.operation, access.path), has_statements)?;
    // A read without parameters is a request; a write without them is only a hint at one.
    let fields = Some(access.parameters)
        .filter(|fields| !fields.is_empty() || action.is_some() || !access.operation.changes());
    let dialect = action.map_or(Dialect::Vault, Dialect::Aws);
    target.map(|target| target.question(ctx, (access.operation, access.creates), dialect, fields)).transpose()
}

/// The operation and the API path of an action on a secret, which is named as `kv get` takes it.
pub fn of_action(table: &MountTable, action: Action, typed: &str) -> Result<(Operation, String), Error> {
    let Location { mount, path } = Location::find(table, typed)?;
    let row = aws::ACTIONS.iter().find(|row| action.name().strip_prefix(aws::PREFIX) == Some(row.name));
    let row = row.ok_or_else(|| Error::invalid(format!("{} is no request of its own", action.name())))?;
    Ok((
        row.operation,
        format!("{}{}/{}", mount.path(), row.folder, path.as_ref().map_or("", SecretPath::as_str)),
    ))
}

/// Warnings about a caller's policy.
pub fn lint(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    document: &Document,
) -> Result<Vec<String>, Error> {
    let exists = |mount: &str, name: &str| {
        let Some((mount, path)) = table.find(mount).zip(SecretPath::parse(&aws::path_of(name)).ok()) else {
            return false;
        };
        matches!(Secret::find(ctx, mount, path), Ok(Some(secret)) if rights::may_name(caller, &secret))
    };
    Ok(document.lint(&CloudApis::load(ctx.view, ctx.barrier)?.value, &exists))
}

/// Whether the caller may receive an event about the secret at `data_path`. `metadata` is the record that the event was made from.
pub fn may_subscribe(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    (data_path, event_type): (&str, &str),
    metadata: Option<&[u8]>,
) -> Result<bool, Error> {
    let by_rule = caller.acl().may_subscribe(data_path, event_type);
    let Some(mut target) = Target::find(ctx, table, (Operation::Read, data_path), true)? else {
        return Ok(by_rule);
    };
    if target.meta.is_none() && target.path().is_some() {
        // The secret is gone, and its policy with it.
        let Some(metadata) = metadata else { return Ok(false) };
        target.meta = Some(Meta::from_payload(metadata)?);
    }
    let question = target.question(ctx, (Operation::Read, false), Dialect::Vault, Some(&Map::new()))?;
    let is_described =
        || !caller.is_denied(&Question { needs: Actions::of(&[Action::DescribeSecret]), ..question.clone() });
    Ok(caller.holds(&Right::new(Operation::Read, data_path), Some(&question))
        || (by_rule && !caller.is_denied(&question) && is_described()))
}

/// Answers a list of Vault's API without the secrets that are hidden from the caller. `list` is the engine.
pub fn list(
    ctx: &mut Context<'_>,
    (permit, caller): (&Permit, &Caller),
    mount: &Mount,
    request: &Request<'_>,
    list: impl Fn(&mut Context<'_>, &Request<'_>) -> Result<PlanOutcome, Error>,
) -> Result<PlanOutcome, Error> {
    let (folder, prefix) = split(mount, request.path);
    if folder.is_some_and(|folder| !matches!(folder, "metadata" | "detailed-metadata" | "rotation")) {
        return list(ctx, request);
    }
    let location = Location { mount, path: crate::prefix_to_list(prefix)? };
    let is_by_rule =
        !permit.is_by_statements() || caller.acl().judge(&Right::new(request.operation, request.full_path)).0;
    let hiding: &[Action] = match folder {
        Some("detailed-metadata") => &[Action::ListSecrets, Action::DescribeSecret],
        _ => &[Action::ListSecrets],
    };
    let is_shown = |ctx: &Context<'_>, name: &str| {
        if name.ends_with('/') {
            // The names below a folder that a rule denies are not for statements to show.
            return Ok(is_by_rule || rights::may_name(caller, Place::of(mount, &location.join("-")?, None)));
        }
        ctx.view.spend(1)?;
        let path = location.join(name)?;
        let found = Secret::find(ctx, mount, path.clone())?;
        let place = Place::of(mount, &path, found.as_ref());
        Ok::<_, Error>(!place.is_denied(caller, hiding) && (is_by_rule || rights::may_name(caller, place)))
    };
    let Page { mut after, limit } = Page::of(request.query)?;
    let fetched = limit.map(|limit| limit.max(FETCHED_MIN));
    let (mut keys, mut details, mut warnings) = (Vec::new(), Map::new(), Vec::new());
    // A short page would tell the client that the list has ended.
    while limit.is_none_or(|limit| keys.len() < limit) {
        let query = page_query(request.query, after.take(), fetched);
        let reply = match list(ctx, &Request { query: &query, ..*request }) {
            Ok(PlanOutcome::Ready(plan)) if plan.reply.status == 200 => plan.reply,
            Err(Error::NotFound) => break,
            other => return other,
        };
        let mut page: Value =
            reply.data.and_then(|data| serde_json::from_slice(&data).ok()).unwrap_or_default();
        let names: Vec<String> = serde_json::from_value(page["keys"].take()).unwrap_or_default();
        (after, warnings) = (names.last().filter(|_| Some(names.len()) == fetched).cloned(), reply.warnings);
        for name in names {
            if limit.is_none_or(|limit| keys.len() < limit) && is_shown(ctx, &name)? {
                details.extend(page["key_info"].get_mut(&name).map(|info| (name.clone(), info.take())));
                keys.push(name);
            }
        }
        if after.is_none() {
            break;
        }
    }
    if keys.is_empty() {
        return nothing_listed(request.operation == Operation::Scan).map(PlanOutcome::from);
    }
    let mut data = Map::from_iter([("keys".to_owned(), keys.into())]);
    data.extend((folder == Some("detailed-metadata")).then(|| ("key_info".to_owned(), details.into())));
    Ok(PlanOutcome::Ready(Reply { warnings, ..Reply::json(&data) }.into()))
}

fn page_query(query: &Query, after: Option<String>, limit: Option<usize>) -> Query {
    let others = query.0.iter().filter(|(name, _)| !Page::PARAMETERS.contains(&name.as_str())).cloned();
    let page = Page::PARAMETERS.into_iter().zip([after, limit.map(|limit| limit.to_string())]);
    Query(others.chain(page.filter_map(|(name, value)| Some((name.to_owned(), value?)))).collect())
}
