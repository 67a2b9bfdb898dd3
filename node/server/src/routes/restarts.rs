//! `sys/restarts`: takes a replica's report to the leader, which gives the turns ([`crate::cluster::restarts`]).

use std::sync::Arc;

use conclave_access::token::Method;
use conclave_api::restart::{RestartReport, RestartTurn};
use conclave_kernel::{Error, Plan, Reply};
use conclave_schema::Payload;
use conclave_teams::Actor;
use serde_json::json;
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
    let role = format!("{}role/{}", mount.path(), login.subject);
    let group = json!([login.alias, group]).to_string();
    Ok(Reply::json(&Report { role, group, replica, number, change, step }).into())
}

pub async fn answer(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    if call.headers.wrap_ttl_s.is_some() {
        return Err(not_wrappable());
    }

    let identified = service.read(cluster, route, call).await?;
    if identified.status != 200 {
        return Ok(identified);
    }
    let reply = identified.into_reply()?;
    let data = reply.data.as_deref().map_or(&[][..], Vec::as_slice);
    let report: Report = serde_json::from_slice(data).map_err(Failure::internal)?;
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
