//! `POST sys/audit-query`: every member searches its own audit files, and this node merges what they find.
//!
//! | field of the request | selects | default |
//! |---|---|---|
//! | `paths` | a list: secrets as `kv get` takes them, or paths of the API; with a trailing `/` or `*`, all below | all |
//! | `versions` | such as `{"secret/a": [3, 4]}`: of these secrets only these versions, and reads whose version is unknown | all |
//! | `by` | a user, role or entity (name or ID), with their child tokens; also one that has been deleted | anybody |
//! | `operation` | `read`, `write`, `delete` and so on | all |
//! | `since` | a time (RFC 3339) | all |
//! | `refused` | only refused requests | false |
//! | `reads` | only requests that returned or copied the values of a key/value secret | false |
//! | `summary` | one row for each secret, version and caller in place of one for each request | false |
//! | `limit` | rows at most; up to 50,000 | 1,000 |
//!
//! The answer's `data`:
//!
//! ```text
//! requests    [{time, node, who, entity_id, owner, operation, path, version, from, result, request_id}]   oldest first; without `summary`
//! summary     [{path, version, who, entity_id, owner, count, first, last}]     by path, which is as `kv get` takes it; with `summary`
//! truncated   there are more rows than `limit`
//! entity_ids  the entities that `by` was followed to
//! former_paths  those that the secrets were moved from, which were searched too
//! nodes       [{name, from, to, files, bytes}]     the times that each node's files cover
//! lacking     [{name, reason}]                     nodes that were not searched, or not completely
//! ```
//!
//! `version`, `entity_id` and `owner`, who holds a child token, may be null. A cluster without a file device has all nodes in `lacking`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_access::identity::{self, ResolvedEntity};
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::Location;
use conclave_runtime::blocking::run_blocking;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::audit::search::{Coverage, Found, Identities, Query};
use crate::cluster::Cluster;
use crate::cluster::long_read;
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::fair::Resource;
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::call::Call;
use crate::service::question::Question;
use crate::service::queueing::caller_of;

/// How long the members search, and how much of that they may take to follow a name. Clients wait for a minute.
const SEARCH_TIME: Duration = Duration::from_secs(45);
const FOLLOWING_TIME: Duration = Duration::from_secs(20);
/// How long an answer may take after its search has ended.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// So many rows fit into a message between nodes.
const LIMIT_MAX: usize = 50_000;
const FORMER_PATHS_MAX: usize = 50_000;

/// What the answer lacks: the names of nodes, each with a reason.
type Lacking = Vec<(String, String)>;

pub async fn handle(service: &Arc<Service>, cluster: &Cluster, call: &Call) -> Result<Answer, Failure> {
    let deadline = Instant::now() + SEARCH_TIME;
    let mut query = Query::of(call.json()?)?;
    if query.limit > LIMIT_MAX {
        return Err(Failure::invalid(format!(
            "limit must be at most {LIMIT_MAX}: narrow the query, or ask for a summary"
        )));
    }
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let complete = || Ok(cluster.plan(&unsealed, |ctx| complete(ctx, &mut query))?);
    let former_paths =
        long_read::run(&cluster.queues, Resource::LongReads, caller_of(cluster, call), complete).await?;
    let mut unfollowed = Lacking::new();
    if let Some(name) = query.by.clone() {
        let question = Question::AuditIdentities { name, time: FOLLOWING_TIME };
        let answers = service.ask_members(cluster, &question, FOLLOWING_TIME + ANSWER_TIME).await;
        unfollowed = run_blocking(|| follow(answers, &mut query));
    }
    let time = deadline.saturating_duration_since(Instant::now());
    let question = Question::AuditQuery { query: Box::new(query.clone()), time };
    let answers = service.ask_members(cluster, &question, time + ANSWER_TIME).await;
    Ok(run_blocking(|| {
        let (found, nodes, mut lacking) = merge(answers, query.limit);
        // A node that is named already has told its reason.
        unfollowed.retain(|(name, _)| lacking.iter().all(|(other, _)| other != name));
        lacking.append(&mut unfollowed);
        let mut owners = BTreeMap::new();
        let mut data = found.into_json(&query, |id| {
            owners
                .entry(id.to_owned())
                .or_insert_with(|| cluster.plan(&unsealed, |ctx| owner(ctx, id)))
                .clone()
        });
        (data["nodes"], data["former_paths"]) = (nodes.into(), json!(former_paths));
        data["lacking"] =
            lacking.iter().map(|(name, reason)| json!({ "name": name, "reason": reason })).collect();
        Answer::data(&data, Shape::Envelope)
    }))
}

/// Adds what the state knows and the logs do not. Returns the former paths of moved secrets, which are searched as well.
fn complete(ctx: &Context<'_>, query: &mut Query) -> Result<BTreeSet<String>, Error> {
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let unversioned = mounts.iter().filter(|mount| mount.is_kv() && !mount.is_versioned());
    query.unversioned = unversioned.map(|mount| mount.accessor().to_owned()).collect();
    if let Some(name) = &query.by {
        query.entity_ids = identity::entity_ids(ctx, &mounts, name)?;
    }
    let mut former_paths = BTreeSet::new();
    for typed in &query.paths {
        let folder = typed.strip_suffix("/*").or(typed.strip_suffix('/'));
        let Ok(location) = Location::find(&mounts, folder.unwrap_or(typed)) else { continue };
        let shown = location.shown();
        location.each_former_path(ctx, |present, former| {
            if (folder.is_none() && present != shown) || former_paths.len() > FORMER_PATHS_MAX {
                return;
            }
            // A path that is asked about for all its versions stays so.
            let is_unlimited =
                !query.versions.contains_key(former) && query.paths.iter().any(|path| path == former);
            if let Some(versions) = query.versions.get(present).filter(|_| !is_unlimited).cloned() {
                query.versions.entry(former.to_owned()).or_default().extend(versions);
            }
            former_paths.insert(former.to_owned());
        })?;
    }
    if former_paths.len() > FORMER_PATHS_MAX {
        return Err(Error::invalid(format!(
            "more than {FORMER_PATHS_MAX} of these secrets were moved: name a smaller folder"
        )));
    }
    query.paths.extend(former_paths.iter().cloned());
    Ok(former_paths)
}

fn follow(answers: Vec<(String, Result<Value, String>)>, query: &mut Query) -> Lacking {
    let (mut all, mut lacking) = (Identities::default(), Lacking::new());
    for (name, answer) in answers {
        let reason = match parse::<(Identities, Coverage)>(answer) {
            Ok((identities, mut coverage)) => {
                let too_many = identities.truncated.then(|| "there are too many".to_owned());
                all.merge(identities);
                coverage.gaps.pop().or(too_many)
            }
            Err(reason) => Some(reason),
        };
        lacking.extend(
            reason.map(|reason| (name, format!("tokens that were made there may be missing: {reason}"))),
        );
    }
    all.widen(query);
    lacking
}

/// What all have found, and the answer's `nodes` and `lacking`.
fn merge(answers: Vec<(String, Result<Value, String>)>, limit: usize) -> (Found, Vec<Value>, Lacking) {
    let (mut all, mut nodes, mut lacking) = (Found::default(), Vec::new(), Lacking::new());
    for (name, answer) in answers {
        match parse::<(Found, Coverage)>(answer) {
            Ok((found, mut coverage)) => {
                if found.invalid_lines > 0 {
                    coverage.gap(format!("{} lines are not audit records", found.invalid_lines));
                }
                all = all.merge(&name, found, limit);
                nodes.extend(coverage.shown(&name));
                lacking.extend(coverage.gaps.into_iter().map(|gap| (name.clone(), gap)));
            }
            Err(reason) => lacking.push((name, reason)),
        }
    }
    (all, nodes, lacking)
}

fn parse<T: DeserializeOwned>(answer: Result<Value, String>) -> Result<T, String> {
    serde_json::from_value(answer?).map_err(|_| "its answer is not understood: upgrade all nodes".to_owned())
}

/// The name by which people know an entity. One that a login has made has a random name; the alias of an AppRole is its role ID.
fn owner(ctx: &Context<'_>, id: &str) -> Option<String> {
    let entity = ResolvedEntity::load(ctx.view, ctx.barrier, id).ok()??.entity;
    let alias = entity.aliases.iter().find(|alias| !alias.mount_accessor.starts_with("auth_approle_"));
    Some(
        alias
            .filter(|_| entity.name.starts_with("entity_"))
            .map_or(&entity.name, |alias| &alias.name)
            .clone(),
    )
}
