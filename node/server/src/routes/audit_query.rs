//! `POST sys/audit-query`: every member searches its own audit files, and this node merges what they find.
//!
//! | field of the request | selects | default |
//! |---|---|---|
//! | `paths` | a list: secrets as `kv get` takes them, or paths of the API; with a trailing `/` or `*`, all below | all |
//! | `versions` | such as `{"secret/a": [3, 4]}`: of these secrets only these versions, and reads whose version is unknown | all |
//! | `by` | a user, role, entity or credential, with what descends from it; also one that is gone | anybody |
//! | `operation` | `read`, `write`, `delete` and so on | all |
//! | `since` | a time (RFC 3339) | all |
//! | `until` | a time, before which the requests are | all |
//! | `after` | `next` of an answer, for the following page | the first page |
//! | `refused` | only refused requests | false |
//! | `reads` | only requests that returned or copied a secret that must be rotated if it leaks | false |
//! | `summary` | one row for each secret, version and caller in place of one for each request | false |
//! | `limit` | rows at most; up to 50,000 | 1,000 |
//!
//! The answer's `data` is an [`AuditQueryResponse`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_access::identity::{self, ResolvedEntity};
use conclave_access::policy::Acl;
use conclave_access::review::Review;
use conclave_access::review::principal::PrincipalKind;
use conclave_api::system::{
    AUDIT_ROWS_MAX, AuditQueryRequest, AuditQueryResponse, LackingNode, SearchedNode,
};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Reply};
use conclave_kv::Location;
use conclave_runtime::blocking::run_blocking;
use conclave_system::leak::Leak;
use conclave_system::undo::Realm;
use conclave_teams::rename::ENDPOINTS;
use serde_json::Value;
use tokio::time::Instant;

use super::audit_provenance::{self, ANSWER_TIME, FOLLOWING_TIME, Lacking, parse};
use crate::audit::search::{Coverage, Found, Identities, Leads, Query, named_object};
use crate::cluster::{Cluster, long_read};
use crate::failure::Failure;
use crate::fair::Resource;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::Question;
use crate::pipeline::queueing::queue_caller;
use crate::pipeline::{Answer, Call, LazyPayload, Service, plan};
use crate::registry::{METHODS, RECORD_TYPES, credentials};
use crate::routes::questions::ask_members;

/// How long the members search, following names included. Clients wait for a minute.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(45);
pub(super) const LIMIT_MAX: usize = AUDIT_ROWS_MAX as usize;
const OTHER_PATHS_MAX: usize = 50_000;
/// The maximum number of objects that one query resolves. Each costs a search of all objects of its type.
const RESOLVED_MAX: usize = 16;
/// A node saves an anchor about once a minute, so its last records may be this much newer.
const ANCHOR_LAG_MS: u64 = 90_000;

/// What the replicated state knows about the paths and the name in a query.
#[derive(Default)]
struct Additions {
    former_paths: BTreeSet<String>,
    replica_paths: BTreeSet<String>,
    leads: Leads,
    accessors: BTreeSet<String>,
    /// Whether the query's `by` is the name of an entity, user or role.
    knows_name: bool,
    /// Whether the query's `by` is a credential.
    knows_credential: bool,
}

pub async fn handle(
    service: &Arc<Service>,
    cluster: &Cluster,
    call: &Call,
    payload: LazyPayload<'_, AuditQueryRequest>,
) -> Result<Answer<AuditQueryResponse>, Failure> {
    let deadline = Instant::now() + SEARCH_TIME;
    let mut query = Query::of(payload.read()?.json())?;
    if query.limit > LIMIT_MAX {
        return Err(Failure::invalid(format!(
            "limit must be at most {LIMIT_MAX}: narrow the query, or ask for a summary"
        )));
    }

    let mut added = scan(cluster, call, |ctx| complete(ctx, &mut query)).await?;

    // Follow the credentials and objects, and then the name, through the audit files of all members.
    let followed_by = Instant::now() + FOLLOWING_TIME;
    let mut lacking = Lacking::new();
    if !added.leads.own.is_empty() || !added.leads.objects.is_empty() {
        let (provenance, unfollowed) =
            audit_provenance::follow(service, cluster, added.leads, followed_by).await;
        added.knows_credential |= provenance.is_known();
        query.tokens = &provenance.own | &provenance.made;
        query.objects = provenance.objects;
        lacking = unfollowed;
    }
    let may_be_name = added.knows_name || !added.knows_credential;
    if may_be_name && let Some(name) = query.by.clone() {
        let time = followed_by.saturating_duration_since(Instant::now());
        let answers =
            ask_members(service, cluster, &Question::AuditIdentities { name, time }, time + ANSWER_TIME)
                .await;
        added.knows_name |= run_blocking(|| add_identities(answers, &mut query, &mut lacking));
    }

    let is_known = query.by.is_some().then_some(added.knows_name || added.knows_credential);
    let mut data =
        Search { query, lacking, accessors: added.accessors, deadline }.find(service, cluster, call).await?;
    data.former_paths = added.former_paths.into_iter().collect();
    data.replica_paths = added.replica_paths.into_iter().collect();
    data.found.by_known = is_known;
    Ok(run_blocking(|| Answer::from_reply(Reply::of(&data), Shape::Envelope, None)))
}

/// Reads the state away from the threads that answer requests.
async fn scan<T>(
    cluster: &Cluster,
    call: &Call,
    read: impl FnOnce(&mut Context<'_>) -> Result<T, Error>,
) -> Result<T, Failure> {
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let read = || Ok(cluster.plan(&unsealed, read)?);
    long_read::run(&cluster.queues, Resource::LongReads, queue_caller(cluster, call), read).await
}

/// An audit query that is ready to run: the names, credentials and objects that it asks about have been
/// traced through the members' audit files.
pub(super) struct Search {
    pub query: Query,
    /// The nodes at which that tracing has failed.
    pub lacking: Lacking,
    /// Accessors that rows may have, though their tokens have ended.
    pub accessors: BTreeSet<String>,
    pub deadline: Instant,
}

impl Search {
    /// Has all members search their audit files, and returns the merged rows with `nodes` and `lacking`.
    pub(crate) async fn find(
        self,
        service: &Arc<Service>,
        cluster: &Cluster,
        call: &Call,
    ) -> Result<AuditQueryResponse, Failure> {
        let Self { mut query, lacking: unfollowed, accessors, deadline } = self;
        let mounts = plan::read_state(cluster, |ctx| MountTable::load(ctx.view, ctx.barrier))?;
        let unversioned = mounts.iter().filter(|mount| mount.is_kv() && !mount.is_versioned());
        query.unversioned = unversioned.map(|mount| mount.accessor().to_owned()).collect();
        query.issuing = audit_provenance::issuing();

        let time = deadline.saturating_duration_since(Instant::now());
        let question = Question::AuditQuery { query: Box::new(query.clone()), time };
        let answers = ask_members(service, cluster, &question, time + ANSWER_TIME).await;

        let shows_accessors =
            plan::look_up_token(cluster, call.token()?, call.client.map(|client| client.ip()))
                .is_ok_and(|caller| crate::pipeline::access::may_list_accessors(caller.identity.acl()));
        let shown = scan(cluster, call, |ctx| {
            let members = answers.iter().map(|(name, _)| name.as_str()).collect();
            let removed = removed_nodes(ctx, &members, query.since_ns)?;
            let (found, nodes, mut lacking) = merge(answers, &query);
            lacking.extend(removed);
            for (name, reason) in unfollowed {
                // A node that is already listed as lacking keeps the reason that it has.
                if lacking.iter().all(|(other, _)| *other != name) {
                    lacking.push((name, reason));
                }
            }

            let devices = found.devices.clone();
            let mut owners = BTreeMap::new();
            let mut found = found.into_rows(&query, |id| {
                owners.entry(id.to_owned()).or_insert_with(|| owner(ctx, id)).clone()
            });
            if shows_accessors {
                audit_provenance::add_accessors(ctx, &mut found, &devices, &accessors)?;
            }
            let lacking = lacking.into_iter().map(|(name, reason)| LackingNode { name, reason }).collect();
            Ok(AuditQueryResponse { found, nodes, lacking, ..AuditQueryResponse::default() })
        });
        shown.await
    }
}

/// Returns the nodes that are no longer members, but whose audit logs have anchors since `since_ns`.
fn removed_nodes(
    ctx: &Context<'_>,
    members: &BTreeSet<&str>,
    since_ns: Option<i64>,
) -> Result<Lacking, Error> {
    let since_ms = since_ns.and_then(|since_ns| u64::try_from(since_ns / 1_000_000).ok()).unwrap_or(0);
    let (anchors, _) = conclave_system::audit::anchors(ctx)?;
    // The newest anchor of a node comes last.
    let mut ends_ms: BTreeMap<_, _> =
        anchors.into_iter().map(|anchor| (anchor.head.node, anchor.noted_ms + ANCHOR_LAG_MS)).collect();
    ends_ms.retain(|name, end_ms| !members.contains(name.as_str()) && *end_ms > since_ms);

    let reason = |end_ms| {
        format!(
            "the node was removed, and may have records until {}. Search its files: conclave audit query PATH FILE",
            time_text(end_ms)
        )
    };
    Ok(ends_ms.into_iter().map(|(name, end_ms)| (name, reason(end_ms))).collect())
}

/// Adds to a query what the state knows and the audit logs do not: the entities or credentials behind a name,
/// and the other paths of objects and secrets.
fn complete(ctx: &Context<'_>, query: &mut Query) -> Result<Additions, Error> {
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let mut added = Additions::default();

    // `by` may name an entity, a user or role, or else a credential.
    if let Some(name) = &query.by {
        query.entity_ids = identity::entity_ids(ctx, &mounts, name)?;
        let former = identity::former::load(ctx.view, ctx.barrier, name)?;
        added.knows_name = !query.entity_ids.is_empty() || former.is_some() || name == "root";
        if !added.knows_name {
            let review = Review { acl: &Acl::root(), mounts: &mounts, methods: METHODS };
            review.each_principal(ctx, &[PrincipalKind::User, PrincipalKind::Role], &mut |principal| {
                added.knows_name |= principal.name == *name;
                Ok(())
            })?;
        }
        if !added.knows_name {
            let mut leak = Leak::new(ctx, credentials(&mounts), name)?;
            let extent = leak.extent(ctx, credentials(&mounts))?;
            leak.learn(&extent);
            added.knows_credential = !extent.is_empty();
            added.accessors = leak.ids.clone();
            added.leads.own = leak.names();
            added.leads.made = leak.made_ids;
        }
    }

    // A path that is no secret may name an object, which the audit logs can know by other paths.
    let is_object = |path: &&str| {
        Location::find(&mounts, path).is_err()
            && named_object(path).is_some_and(|(_, name)| !name.is_empty() && !name.ends_with('*'))
    };
    for path in
        query.paths.iter().map(|path| path.trim_start_matches('/')).filter(is_object).take(RESOLVED_MAX)
    {
        // Logins create entities, so the audit logs may have no record that links an entity's name to its ID.
        if let Some(("identity/entity", name)) = named_object(path)
            && let Some(entity) = identity::entity(ctx, name)?.or(identity::entity_by_name(ctx, name)?)
        {
            added.leads.objects.insert(format!("identity/entity/id/{}", entity.value.id));
            added.leads.objects.insert(format!("identity/entity/name/{}", entity.value.name));
        }
        let (realm, below) = Realm::of(RECORD_TYPES, &mounts, path);
        let lasting = realm.resolve(ctx, below)?.map(|below| realm.full_path(&below));
        added.leads.objects.extend(lasting.into_iter().chain([path.to_owned()]));
    }

    add_other_paths(ctx, &mounts, query, &mut added)?;
    Ok(added)
}

/// Extends the query to the other paths that hold or held the same values: the paths before a move, and
/// replicas in other regions.
fn add_other_paths(
    ctx: &Context<'_>,
    mounts: &MountTable,
    query: &mut Query,
    added: &mut Additions,
) -> Result<(), Error> {
    let Query { paths, versions, .. } = query;
    for typed in paths.iter() {
        let folder = typed.strip_suffix("/*").or(typed.strip_suffix('/'));
        let mut add = |all: &mut BTreeSet<String>, own: &str, other: &str| {
            if all.len() > OTHER_PATHS_MAX {
                return;
            }
            // If the query asks for all versions of a path, do not narrow that path to some versions.
            let is_unlimited = !versions.contains_key(other) && paths.iter().any(|path| path == other);
            if !is_unlimited && let Some(wanted) = versions.get(own).cloned() {
                versions.entry(other.to_owned()).or_default().extend(wanted);
            }
            all.insert(other.to_owned());
        };

        // Add the paths from before a mount was moved, or a project was renamed.
        let mut earlier = typed.clone();
        for moved in mounts.moves.iter().rev() {
            if let Some(below) = earlier.strip_prefix(&moved.target) {
                earlier = format!("{}{below}", moved.source);
                add(&mut added.former_paths, typed, &earlier);
            }
        }
        for other in renamed_paths(mounts, typed) {
            add(&mut added.former_paths, typed, &other);
        }

        // Add the former paths and the replicas that the secrets themselves record.
        let Ok(location) = Location::find(mounts, folder.unwrap_or(typed)) else { continue };
        let is_meant = |own: &str| folder.is_some() || own == location.shown();
        location.each_former_path(ctx, |own, former| {
            if is_meant(own) && former != typed.as_str() {
                add(&mut added.former_paths, own, former);
            }
        })?;
        location.each_replica(ctx, mounts, |own, replica| {
            if is_meant(own) {
                add(&mut added.replica_paths, own, replica);
            }
        })?;
    }

    if added.former_paths.len().max(added.replica_paths.len()) > OTHER_PATHS_MAX {
        return Err(Error::invalid(format!(
            "more than {OTHER_PATHS_MAX} of these secrets were moved or have replicas: name a smaller folder"
        )));
    }
    paths.extend(added.former_paths.union(&added.replica_paths).cloned());
    Ok(())
}

/// Returns the same path under the other names of its project and environment, whether or not a secret is
/// there now.
fn renamed_paths(mounts: &MountTable, typed: &str) -> Vec<String> {
    let Some((mount, rest)) = mounts.resolve(typed.trim_start_matches('/')) else { return Vec::new() };
    let endpoint = rest.split_once('/').map(|(first, _)| first).filter(|first| ENDPOINTS.contains(first));
    let mut paths = Vec::new();
    // The first segment may be an endpoint such as `data`, or a project with that name. Try both meanings.
    for start in [0].into_iter().chain(endpoint.map(|endpoint| endpoint.len() + 1)) {
        let (prefix, path) = rest.split_at(start);
        paths.extend(mount.other_paths(path).iter().map(|other| format!("{}{prefix}{other}", mount.path())));
    }
    paths
}

/// Widens `query` by the identities that the members have found for its name. Returns whether any audit log
/// knows the name.
fn add_identities(
    answers: Vec<(String, Result<Value, String>)>,
    query: &mut Query,
    lacking: &mut Lacking,
) -> bool {
    let mut all = Identities::default();
    for (name, answer) in answers {
        let reason = match parse::<(Identities, Coverage)>(answer) {
            Ok((identities, mut coverage)) => {
                let too_many = identities.truncated.then(|| "there are too many results".to_owned());
                all.merge(identities);
                coverage.gaps.pop().or(too_many)
            }
            Err(reason) => Some(reason),
        };
        if let Some(reason) = reason {
            lacking.push((name, format!("tokens that were made there may be missing: {reason}")));
        }
    }

    let is_known = all.is_known;
    all.widen(query);
    is_known
}

/// Merges the members' findings, and returns them with the answer's `nodes` and `lacking`.
fn merge(
    answers: Vec<(String, Result<Value, String>)>,
    query: &Query,
) -> (Found, Vec<SearchedNode>, Lacking) {
    let mut all = Found::default();
    let mut nodes = Vec::new();
    let mut lacking = Lacking::new();
    for (name, answer) in answers {
        match parse::<(Found, Coverage)>(answer) {
            Ok((found, _)) if query.has_end() && !found.has_end => {
                lacking.push((
                    name,
                    "the node runs an earlier release, which knows neither until nor after".to_owned(),
                ));
            }
            Ok((found, mut coverage)) => {
                if found.invalid_lines > 0 {
                    coverage.gap(format!("{} lines are not audit records", found.invalid_lines));
                }
                all = all.merge(&name, found, query.limit);
                nodes.extend(coverage.shown(&name));
                lacking.extend(coverage.gaps.into_iter().map(|gap| (name.clone(), gap)));
            }
            Err(reason) => lacking.push((name, reason)),
        }
    }
    (all, nodes, lacking)
}

/// Returns the name by which people know an entity. An entity that a login has created has a random name, so
/// an alias is used instead. AppRole aliases are skipped, because they are role IDs.
pub(super) fn owner(ctx: &Context<'_>, id: &str) -> Option<String> {
    let entity = ResolvedEntity::load(ctx.view, ctx.barrier, id).ok()??.entity;
    if entity.name.starts_with("entity_")
        && let Some(alias) =
            entity.aliases.iter().find(|alias| !alias.mount_accessor.starts_with("auth_approle_"))
    {
        return Some(alias.name.clone());
    }
    Some(entity.name.clone())
}
