//! The syncs of projects.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::teams::{SyncPlan, SyncRequest};
use conclave_drivers::platform::Platform;
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::outbound::Outbound;
use conclave_proto::log::Txn;
use conclave_teams::sync::api::SyncPath;
use conclave_teams::sync::status;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};
use crate::pipeline::{Answer, Call, Service};

const PATH: &str = "sys/projects/{project}/syncs/{environment}/{name}";
/// How long a plan waits for the platform. Load balancers often end a request after a minute.
const PLAN_LIMIT: Duration = Duration::from_secs(50);

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "sys/projects/{project}/syncs", "List a project's syncs, with their states.")
        .on(&|ctx, request| status::list(ctx, request.param("project")))
        .without_recorded_data()
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/syncs/{environment}/{name}/plan",
        "Ask a platform for its keys, and show what a sync would change there.",
    )
    .with_payload(&|ctx, request, payload| sync_path(request).check(ctx, &request.actor(), payload))
    .middleware(|service, cluster, route, call| Box::pin(plan(service, cluster, route, call)))
    .middleware_returns::<SyncPlan>()
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/syncs/{environment}/{name}/run",
        "Have a sync run soon, and overwrite its keys that were changed at the platform.",
    )
    .with_payload(&|ctx, request, payload| sync_path(request).run(ctx, payload))
    .scanning(),
    route(Sys, &[Write], PATH, "Keep the keys of an environment at a platform.")
        .with_payload(&|ctx, request, payload| {
            // A mistyped `skip` or `api_url` must not send values elsewhere than was meant.
            request.refuse_unknown_fields()?;
            sync_path(request).write(ctx, &request.actor(), payload)
        })
        .scanning(),
    route(Sys, &[Delete], PATH, "Remove a sync. The platform keeps its keys.")
        .on(&|ctx, request| sync_path(request).delete(ctx))
        .scanning(),
];

fn sync_path<'a>(request: &'a Permitted<'_>) -> SyncPath<'a> {
    let [project, environment, name] = ["project", "environment", "name"].map(|part| request.param(part));
    SyncPath { project, environment, name }
}

/// Answers `sys/projects/PROJECT/syncs/ENV/NAME/plan`. Only the token is sent to the platform.
async fn plan(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, Failure> {
    // This checks the caller's rights, so it comes before the body is parsed.
    let checked = service.write(cluster, route, call, None).await?;
    if checked.status >= 300 {
        return Ok(checked);
    }
    service.record_before_effect(call).await?;

    let [_, _, project, _, environment, name, ..] = Vec::from_iter(call.path.split('/'))[..] else {
        return Err(Failure::invalid("the path names no sync"));
    };
    let body = call.json()?;
    let (candidate, outbound) = cluster.plan_unsealed(|ctx| {
        let path = SyncPath { project, environment, name };
        let candidate = path.candidate(ctx, &mut Txn::default(), &mut SyncRequest::parse(body)?)?;
        Ok((candidate, Outbound::load(ctx)?))
    })?;

    let list = async { Platform::new(candidate.destination(), &outbound).await?.list().await };
    let listing = tokio::time::timeout(PLAN_LIMIT, list)
        .await
        .map_err(|_| Failure::invalid("the platform takes too long to list its keys: try again later"))?
        .map_err(|error| Failure::invalid(error.reason))?;
    let plan = cluster.plan_unsealed(|ctx| candidate.plan(ctx, &listing))?;
    Ok(Answer::data(&plan, Shape::Envelope).erase_type())
}
