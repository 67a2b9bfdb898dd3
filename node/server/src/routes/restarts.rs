//! `sys/restarts`: takes a replica's report to the leader, which gives the turns ([`crate::cluster::restarts`]), and says
//! which services of a project are halted.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_access::policy::Right;
use conclave_access::token::Method;
use conclave_api::restart::{HaltedRestart, HaltedRestarts, HaltedRestartsQuery, RestartReport, RestartTurn};
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply};
use conclave_schema::Payload;
use conclave_teams::Actor;
use conclave_teams::project::Project;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::cluster::restarts::{Report, Ruling};
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::not_wrappable;
use crate::pipeline::question::{Question, ask_leader};
use crate::pipeline::route::Route;
use crate::pipeline::{Answer, Call, Service};

/// Adds the caller's login to a report. The login decides whose turns the report concerns, so no policy is needed.
pub fn identify(actor: &Actor<'_>, payload: Payload<'_, RestartReport>) -> Result<Plan, Error> {
    let refusal =
        || Error::refused("permission denied: only a login by AppRole, Kubernetes or JWT has replicas");
    let login = actor.caller.entry.login.as_ref().ok_or_else(refusal)?;
    if !matches!(login.method, Method::AppRole | Method::Kubernetes | Method::Jwt | Method::Oidc) {
        return Err(refusal());
    }
    let mount = actor.mounts.iter().find(|mount| mount.uuid() == login.mount_uuid).ok_or_else(refusal)?;

    let RestartReport { replica, number, group, change, step } = payload.parse()?;
    if replica.is_empty() || change.is_empty() || step.known().is_none() {
        return Err(Error::invalid(
            "give replica, change and a valid step: 'conclave path-help sys/restarts' has them",
        ));
    }

    // Different services can share a role, as the service accounts of Kubernetes may. Their aliases tell them apart.
    let role = role_path(mount, &login.subject);
    let group = json!([login.alias, group]).to_string();
    Ok(Reply::json(&Report { role, group, replica, number, change, step }).into())
}

pub async fn answer(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    let report: Report = match decide(service, cluster, route, call).await? {
        Ok(report) => report,
        Err(refusal) => return Ok(refusal),
    };
    service.record_before_effect(call).await?;

    let ruling = if cluster.leader() == Some(cluster.node_id) {
        cluster.restarts.report(report, Instant::now())
    } else {
        ask_leader(cluster, &Question::Restart(report)).await.flatten()
    };
    let Ruling { verdict, pause } = ruling.ok_or_else(|| {
        let message = "the leader gives no turn: it does not respond, runs an earlier release, or knows too many replicas";
        Failure::Overloaded(message.to_owned())
    })?;
    let turn = RestartTurn { verdict, pause_ms: pause.as_millis() as u64 };
    Ok(Answer::from_reply(Reply::of(&turn).erase_type(), Shape::Envelope, None))
}

/// A service of a project, with the path of its role.
#[derive(Serialize, Deserialize)]
struct RoleOfService {
    role: String,
    service: String,
    environment: String,
}

/// Lists the services of a project that the caller may read, for [`answer_halted`].
pub fn list_services(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    query: &Map<String, Value>,
) -> Result<Reply, Error> {
    // The refusal does not say whether the project exists.
    let found = Project::find(ctx, &HaltedRestartsQuery::parse(query)?.project)?.map(|found| found.value);
    let may_read = |project: &Project| actor.acl().holds(&Right::new(Operation::Read, project.path()));
    let project = found.filter(may_read).ok_or(Error::Denied)?;

    let services = project.services.iter().filter_map(|one| {
        Some(RoleOfService {
            role: role_path(one.mount(actor.mounts)?, &project.service_role(one)),
            service: one.name.clone(),
            environment: one.environment.clone(),
        })
    });
    Ok(Reply::json(&Vec::from_iter(services)))
}

pub async fn answer_halted(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    let services: Vec<RoleOfService> = match decide(service, cluster, route, call).await? {
        Ok(services) => services,
        Err(refusal) => return Ok(refusal),
    };
    let counts = halted_roles(cluster).await.ok_or_else(|| {
        Failure::Overloaded(
            "only the leader knows, and it does not respond or runs an earlier release".to_owned(),
        )
    })?;

    let halted = services.into_iter().filter_map(|RoleOfService { role, service, environment }| {
        Some(HaltedRestart { service, environment, replicas: *counts.get(&role)? })
    });
    let reply = Reply::of(&HaltedRestarts { halted: halted.collect() });
    Ok(Answer::from_reply(reply.erase_type(), Shape::Envelope, None))
}

/// Returns the roles that have a halted change, each with the number of replicas that lack it. Returns `None` if the
/// leader does not answer.
pub async fn halted_roles(cluster: &Cluster) -> Option<BTreeMap<String, usize>> {
    if cluster.leader() == Some(cluster.node_id) {
        return Some(cluster.restarts.halted(Instant::now()));
    }
    ask_leader(cluster, &Question::HaltedRestarts).await
}

fn role_path(mount: &Mount, role: &str) -> String {
    format!("{}role/{role}", mount.path())
}

/// Runs the route's handler, and parses its reply. The inner error is the answer for a caller that it has refused.
async fn decide<T: DeserializeOwned>(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Result<T, Answer>, Failure> {
    if call.headers.wrap_ttl_s.is_some() {
        return Err(not_wrappable());
    }

    let decided = service.read(cluster, route, call).await?;
    if decided.status != 200 {
        return Ok(Err(decided));
    }
    let reply = decided.into_reply()?;
    let data = reply.data.as_deref().map_or(&[][..], Vec::as_slice);
    serde_json::from_slice(data).map(Ok).map_err(Failure::internal)
}
