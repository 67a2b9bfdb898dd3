//! Projects, with their members and services.

use conclave_api::teams::{
    ClusterAddress, ENVIRONMENT_PATH, EnvironmentQuery, ProjectDetails, ProjectMember, ProjectQuery,
    ProjectSummary,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::Either;
use conclave_teams::project::{api, group, member};
use conclave_teams::request::approver;
use conclave_teams::service::ServiceRequest;
use conclave_teams::{preview, rename, sharing};

use crate::pipeline::plan::{Permitted, read_environment};
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};

const PROJECT_PATH: &str = "sys/projects/{project}";
const MEMBER_PATH: &str = "sys/projects/{project}/members/{path}";
const SERVICE_PATH: &str = "sys/projects/{project}/services/{environment}/{name}";

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read, List], "sys/projects", "List the caller's projects.")
        .personal(&|ctx, actor, _| api::list(ctx, actor))
        .without_recorded_data(),
    route(
        Sys,
        &[Read],
        ENVIRONMENT_PATH,
        "Resolve the keys or the values of an environment, or read which one the calling service was added to.",
    )
    .authenticated(&read_environment)
    .parameters(&[EnvironmentQuery::FIELDS])
    .without_recorded_data(),
    route(Sys, &[Read], PROJECT_PATH, "Read a project, with its members and services.")
        .on(&read_project)
        .parameters(&[ProjectQuery::FIELDS])
        .without_recorded_data(),
    route(Sys, &[Write], PROJECT_PATH, "Create, adopt or update a project.")
        .with_payload(&|ctx, request, payload| api::write(ctx, &request.actor(), request.captured, payload))
        .scanning(),
    route(Sys, &[Delete], PROJECT_PATH, "Delete a project. Its secrets stay.")
        .on(&|ctx, request| api::delete(ctx, &request.actor(), request.captured))
        .parameters(&[DELETION]),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/rename",
        "Rename a project or an environment. The former name keeps working.",
    )
    .with_payload(&|ctx, request, payload| {
        // A mistyped `environment` must not rename the project.
        request.refuse_unknown_fields()?;
        rename::rename(ctx, &request.actor(), request.captured, payload)
    })
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/release-name",
        "Stop accepting a former name of a project or an environment.",
    )
    .with_payload(&|ctx, request, payload| {
        rename::release_name(ctx, &request.actor(), request.captured, payload)
    }),
    route(
        Sys,
        &[Write],
        "sys/previews",
        "Create or extend an environment that inherits from another, and expires.",
    )
    .personal_with_payload(&preview::write),
    route(Sys, &[Write], "sys/previews/remove", "Remove a preview, with its services and secrets.")
        .personal_with_payload(&preview::remove),
    route(Sys, &[Write], MEMBER_PATH, "Add a member, or change their role.")
        .with_payload(&|ctx, request, payload| {
            member::write(ctx, &request.actor(), request.param("project"), request.captured, payload)
        })
        .scanning(),
    route(Sys, &[Delete], MEMBER_PATH, "Remove a member.").on(&|ctx, request| {
        member::delete(ctx, &request.actor(), request.param("project"), request.captured)
    }),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/confirm/{path}",
        "Confirm that a member is another person than those who let them in.",
    )
    .on(&confirm),
    route(Sys, &[Write], "sys/projects/{project}/groups", "Set the role of a group of OIDC, LDAP or GitHub.")
        .with_payload(&|ctx, request, payload| group::write(ctx, &request.actor(), request.captured, payload))
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/shared/{environment}",
        "Let all who read an environment read another secret too.",
    )
    .with_payload(&|ctx, request, payload| {
        sharing::write(ctx, &request.actor(), request.param("project"), request.captured, payload)
    }),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/unshare",
        "Stop sharing a secret of this project with another one.",
    )
    .with_payload(&|ctx, request, payload| {
        sharing::withdraw(ctx, &request.actor(), request.captured, payload)
    }),
    route(Sys, &[Read], SERVICE_PATH, "Read a service, with the lines that start it.")
        .on(&|ctx, request| service(request).read(ctx, request.fields))
        .parameters(&[ClusterAddress::FIELDS]),
    route(Sys, &[Write], SERVICE_PATH, "Add a service, which reads one environment.")
        .with_payload(&|ctx, request, payload| service(request).add(ctx, payload)),
    route(Sys, &[Delete], SERVICE_PATH, "Remove a service, and revoke its tokens.")
        .on(&|ctx, request| service(request).remove(ctx))
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/services/{environment}/{name}/secret",
        "Give a service a new secret.",
    )
    .with_payload(&|ctx, request, payload| service(request).renew_secret(ctx, payload))
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/services/{environment}/{name}/all-secrets",
        "Give a service from an earlier release all secrets of its environment.",
    )
    .on(&|ctx, request| service(request).use_all_secrets(ctx)),
];

fn read_project(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
) -> Result<Reply<Either<ProjectDetails, ProjectSummary>>, Error> {
    let actor = request.actor();
    let reply = if ProjectQuery::parse(request.fields)?.summary {
        api::read_summary(ctx, &actor, request.captured)?.erase_type()
    } else {
        api::read(ctx, &actor, request.captured)?.erase_type()
    };
    Ok(Reply { data: reply.data, warnings: reply.warnings, ..Reply::empty(reply.status) })
}

pub(super) fn service<'a>(request: &'a Permitted<'_>) -> ServiceRequest<'a> {
    let [project, environment, name] = ["project", "environment", "name"].map(|part| request.param(part));
    ServiceRequest { actor: request.actor(), project, environment, name }
}

fn confirm(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan<ProjectMember>, Error> {
    let actor = request.actor();
    member::confirm(ctx, &actor, request.param("project"), request.captured, |ctx, txn, project, member| {
        if actor.is_administrator() {
            Ok(())
        } else {
            approver::check_independent(ctx, txn, &actor, project, member)
        }
    })
}
