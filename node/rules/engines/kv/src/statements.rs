//! Gives the server what it needs to apply policies in IAM's language, whose rules are called *statements*. Describes a
//! request as a `Question` for statements to decide. Also removes the secrets that statements hide from lists and
//! events.
//!
//! The decision about a caller's request reads no record here unless the caller has statements, or the mount has had a
//! secret with a resource policy.

use std::collections::BTreeMap;

use conclave_access::policy::iam::{Action, Actions, Document, Question};
use conclave_access::policy::{Access, Acl, Caller, Permit, Right, Scope};
use conclave_access::rights::Equivalent;
use conclave_kernel::cloud_apis::{CloudApis, CloudOperation};
use conclave_kernel::crypto::Kind;
use conclave_kernel::paging::Page;
use conclave_kernel::{
    Context, Error, Mount, MountTable, Operation, PlanOutcome, Query, Reply, Request, ResolvedPath,
};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::Response;
use conclave_schema::list::{Keys, KeysWithInfo};
use serde_json::{Map, Value};

use crate::records::Address;
use crate::rights::actions::SecretRequest;
pub use crate::rights::actions::vault_parameters;
pub use crate::rights::reaches;
use crate::rights::{self, Place, resource};
use crate::store::{Location, Secret};
use crate::v2::rotation::aws::{rotation_key, rotator_arn};
use crate::v2::{Meta, whole};
use crate::{aws, nothing_listed};

/// Minimum number of names that are fetched at a time to fill a page of a list.
const FETCHED_MIN: usize = 256;

/// The secret or folder that a request concerns, for a decision that must evaluate statements.
pub struct Target<'a> {
    mount: &'a Mount,
    folder: Option<&'a str>,
    name: &'a str,
    meta: Option<Meta>,
    /// Whether a statement may have a condition on the secret's rotator.
    needs_rotator: bool,
}

/// What a decision needs to know about a path.
pub enum Lookup<'a> {
    /// The scope already suffices for the decision, so no question is needed.
    Settled(Scope),
    Secret(Box<Target<'a>>),
}

impl<'a> Lookup<'a> {
    /// Looks up a path, reading no more than a decision for the holder of `acl` needs. Without `acl`, reads
    /// all that any caller could need.
    pub fn new(
        ctx: &Context<'_>,
        acl: Option<&Acl>,
        operation: Operation,
        path: &'a ResolvedPath<'a>,
    ) -> Result<Self, Error> {
        let suffices = |scope: &Scope| acl.is_some_and(|acl| scope.suffices(acl, path.present()));
        if suffices(&Scope::default()) {
            return Ok(Self::Settled(Scope::default()));
        }

        let scope = Scope::from_path(path);
        let mount = match path.kv_mount() {
            Some(mount) if !suffices(&scope) => mount,
            _ => return Ok(Self::Settled(scope)),
        };

        let rest = path.present().strip_prefix(mount.path()).unwrap_or_default();
        let (folder, name) = split(mount, rest);
        let mut target =
            Target { mount, folder, name: name.trim_end_matches('/'), meta: None, needs_rotator: false };
        if target.request(operation).is_about_one_secret()
            && let Some(path) = target.path()
        {
            target.meta = whole::meta(ctx, mount, &path)?;
            target.needs_rotator =
                acl.is_none_or(|acl| acl.attached().iter().any(|own| own.document.names_rotator));
        }

        let scope = resource::brief_scope(target.meta.as_ref());
        Ok(if suffices(&scope) { Self::Settled(scope) } else { Self::Secret(Box::new(target)) })
    }

    /// Returns the scope for a decision about `access`. The arguments are as for [`Target::question`].
    pub fn into_scope(
        self,
        ctx: &Context<'_>,
        access: &Access<'_>,
        cloud: Option<CloudOperation>,
    ) -> Result<Scope, Error> {
        match self {
            Self::Settled(scope) => Ok(scope),
            Self::Secret(target) => target.question(ctx, access, cloud).map(Scope::from),
        }
    }
}

impl<'a> Target<'a> {
    /// Returns the secret's path, if its mount has versions.
    fn path(&self) -> Option<SecretPath> {
        if self.folder.is_some() { SecretPath::parse(self.name).ok() } else { None }
    }

    /// Returns the secret's path, if a decision may depend on the secret's rotator.
    fn rotated_path(&self) -> Option<SecretPath> {
        if self.needs_rotator { self.path() } else { None }
    }

    fn request(&self, operation: Operation) -> SecretRequest<'a> {
        SecretRequest {
            operation,
            creates: false,
            folder: self.folder,
            name: self.name,
            cloud: None,
            fields: None,
        }
    }

    /// Builds the question that statements must answer for `access`. For a cloud's operation, the parameters
    /// of `access` are the fields of that API.
    pub fn question(
        &self,
        ctx: &Context<'_>,
        access: &Access<'_>,
        cloud: Option<CloudOperation>,
    ) -> Result<Question, Error> {
        let request = SecretRequest {
            creates: access.creates,
            cloud,
            fields: access.parameters,
            ..self.request(access.operation)
        };
        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        let mut question = resource::question(&settings, self.mount, &request, self.meta.as_ref());
        if let Some(path) = self.rotated_path() {
            question.resource.rotator_arn = Some(rotator_arn(ctx, self.mount, &path)?);
        }
        Ok(question)
    }

    /// Makes `txn` conflict if a record by which statements have judged the request changes before the commit
    /// (invariant I7).
    pub fn guard(&self, ctx: &Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let metadata =
            self.path().map(|path| Address::new(ctx.barrier, Kind::KvMeta, self.mount.uuid(), &path).key);
        let rotation = self.rotated_path().map(|path| rotation_key(ctx, self.mount, &path));
        for key in metadata.into_iter().chain(rotation).chain([CloudApis::record_key()]) {
            let revision = ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision);
            txn.require(key, revision);
        }
        Ok(())
    }
}

/// Splits a path below a mount into the folder of KV v2 and the rest. A mount without versions has no such
/// folder.
fn split<'p>(mount: &Mount, rest: &'p str) -> (Option<&'p str>, &'p str) {
    match rest.split_once('/') {
        _ if !mount.is_versioned() => (None, rest),
        Some((folder, name)) => (Some(folder), name),
        None => (Some(rest), ""),
    }
}

/// Returns the scope of an access that is only asked about and not performed, as by `sys/policies/explain`.
pub fn scope(
    ctx: &Context<'_>,
    caller: &Caller,
    path: &ResolvedPath<'_>,
    access: &Access<'_>,
    action: Option<Action>,
) -> Result<Scope, Error> {
    debug_assert_eq!(access.path, path.present());

    // If an AWS action is asked about, the lookup must not stop early. Only the full question for that action says
    // whether it needs `sudo`.
    let acl = if action.is_none() { Some(caller.acl()) } else { None };

    // A read without parameters is a complete request. A write without parameters stands for any write, so its
    // parameters count as unknown.
    let parameters = access
        .parameters
        .filter(|fields| !fields.is_empty() || action.is_some() || !access.operation.changes());

    let lookup = Lookup::new(ctx, acl, access.operation, path)?;
    lookup.into_scope(ctx, &Access { parameters, ..*access }, action.map(Action::operation))
}

/// Returns Vault's request that corresponds to an AWS action on a secret. `typed` is the path as `kv get`
/// takes it.
pub fn equivalent(
    table: &MountTable,
    action: Action,
    typed: &str,
    members: &Map<String, Value>,
) -> Result<Equivalent, Error> {
    let Location { mount, path } = Location::find(table, typed)?;
    let row = aws::ACTIONS.iter().find(|row| row.name == action.operation().name);
    let row = row.ok_or_else(|| Error::invalid(format!("{} is no request of its own", action.name())))?;
    Ok(Equivalent {
        operation: row.operation,
        path: format!("{}{}/{}", mount.path(), row.folder, path.as_ref().map_or("", SecretPath::as_str)),
        parameters: vault_parameters(action.operation(), row.operation, members),
    })
}

/// Returns warnings about a policy that the caller writes. Secrets that the caller may not list count as
/// missing.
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
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut warnings = document.lint(&settings, &exists);
    warnings.extend(document.former_name_warnings(&settings, table));
    Ok(warnings)
}

/// Whether the caller may receive an event about the secret at `data_path`. `metadata` is the record that the
/// event was made from.
pub fn may_subscribe(
    ctx: &Context<'_>,
    caller: &Caller,
    data_path: &ResolvedPath<'_>,
    event_type: &str,
    metadata: Option<&[u8]>,
) -> Result<bool, Error> {
    let by_rule = caller.acl().may_subscribe(data_path.present(), event_type);
    let Lookup::Secret(mut target) = Lookup::new(ctx, None, Operation::Read, data_path)? else {
        return Ok(by_rule);
    };

    if target.meta.is_none() && target.path().is_some() {
        // The secret is gone, and its policy with it. So the decision uses the metadata that the event was made from.
        let Some(metadata) = metadata else { return Ok(false) };
        target.meta = Some(Meta::from_payload(metadata)?);
    }

    let read = Access::at(Operation::Read, data_path);
    let question = target.question(ctx, &read, None)?;
    let describe =
        Scope::from(Question { needs: Actions::of(&[Action::DescribeSecret]), ..question.clone() });
    let scope = Scope::from(question);

    // A reader of the secret gets its events. A rule for subscriptions suffices too, unless a statement
    // denies reading or describing the secret.
    let verdict = caller.decide(&read, &scope);
    if verdict.is_allowed() {
        return Ok(true);
    }
    Ok(by_rule && !verdict.is_denied() && !caller.decide(&read, &describe).is_denied())
}

/// Serves a list request of Vault's API, leaving out the secrets that are hidden from the caller. `list`
/// calls the engine.
pub fn list(
    ctx: &mut Context<'_>,
    permit: &Permit,
    caller: &Caller,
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
        !permit.is_by_statements() || caller.acl().could(&Right::new(request.operation, request.full_path));
    let hiding_actions: &[Action] = match folder {
        Some("detailed-metadata") => &[Action::ListSecrets, Action::DescribeSecret],
        _ => &[Action::ListSecrets],
    };
    let is_shown = |ctx: &Context<'_>, name: &str| {
        if name.ends_with('/') {
            // Statements must not reveal the subfolders of a folder that a rule denies.
            return Ok(is_by_rule || rights::may_name(caller, Place::new(mount, &location.join("-")?, None)));
        }
        // A scan must not show what a rule keeps the caller from listing.
        if let Some((subfolder, _)) = name.rsplit_once('/') {
            let listed = format!("{}/{subfolder}/", request.full_path.trim_suffix('/'));
            if caller.acl().find(&listed, Operation::List).is_some_and(|rule| rule.capabilities.denies()) {
                return Ok(false);
            }
        }

        ctx.view.spend(1)?;
        let path = location.join(name)?;
        let found = Secret::find(ctx, mount, path.clone())?;
        let place = Place::new(mount, &path, found.as_ref());
        Ok::<_, Error>(
            !place.is_denied(caller, hiding_actions) && (is_by_rule || rights::may_name(caller, place)),
        )
    };

    let Page { mut after, limit } = Page::of(request.query)?;
    let fetch_limit = limit.map(|limit| limit.max(FETCHED_MIN));
    let mut keys = Vec::new();
    let mut key_info = BTreeMap::new();
    let mut warnings = Vec::new();
    // Keep fetching until the page is full, because a short page would tell the client that the list has
    // ended.
    while limit.is_none_or(|limit| keys.len() < limit) {
        let query = page_query(request.query, after.take(), fetch_limit);
        let reply = match list(ctx, &Request { query: &query, ..*request }) {
            Ok(PlanOutcome::Ready(plan)) if plan.reply.status == 200 => plan.reply,
            Err(Error::NotFound) => break,
            other => return other,
        };

        let mut page: Value =
            reply.data.and_then(|data| serde_json::from_slice(&data).ok()).unwrap_or_default();
        let names = Keys::from_json(&page).map(|page| page.keys).unwrap_or_default();
        let may_have_more = Some(names.len()) == fetch_limit;
        after = if may_have_more { names.last().cloned() } else { None };
        warnings = reply.warnings;

        for name in names {
            if limit.is_none_or(|limit| keys.len() < limit) && is_shown(ctx, &name)? {
                if let Some(info) = page["key_info"].get_mut(&name) {
                    key_info.insert(name.clone(), info.take());
                }
                keys.push(name);
            }
        }
        if after.is_none() {
            break;
        }
    }

    if keys.is_empty() {
        return Ok(PlanOutcome::Ready(nothing_listed(request.operation == Operation::Scan)?.into()));
    }
    let reply = match folder {
        Some("detailed-metadata") => Reply::of(&KeysWithInfo { keys, key_info }).erase_type(),
        _ => Reply::of(&Keys { keys }).erase_type(),
    };
    Ok(PlanOutcome::Ready(Reply { warnings, ..reply }.into()))
}

/// Returns `query` with its paging parameters replaced.
fn page_query(query: &Query, after: Option<String>, limit: Option<usize>) -> Query {
    let others = query.0.iter().filter(|(name, _)| !Page::PARAMETERS.contains(&name.as_str())).cloned();
    let page = Page::PARAMETERS.into_iter().zip([after, limit.map(|limit| limit.to_string())]);
    Query(others.chain(page.filter_map(|(name, value)| Some((name.to_owned(), value?)))).collect())
}
