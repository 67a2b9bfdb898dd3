//! Projects, with their members and services.

use conclave_api::teams::{
    AddServiceRequest, ClusterAddress, PreviewName, PreviewRequest, ProjectDetails, ProjectEnvironment,
    ProjectGroup, ProjectList, ProjectMember, ProjectMemberRequest, ProjectQuery, ProjectRequest,
    ProjectSummary, ProposedShare, ReleaseNameRequest, RenameRequest, ServiceEnvironment,
    ServiceSecretRequest, ServiceSetup, ShareRequest, SharedPaths, UnshareRequest,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::format::{PROJECT_INDEX, TEAMS};
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan};
use conclave_schema::Either;
use conclave_teams::project::{api, group, member};
use conclave_teams::request::approver;
use conclave_teams::service::{ServiceRequest, own_environment};
use conclave_teams::{preview, rename, sharing};

use crate::pipeline::plan::Permitted;
use crate::pipeline::plan::review::refuse_unknown_fields;
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::{Any, Since};
use crate::pipeline::route::row::{Route, route};

const PROJECT_PATH: &str = "sys/projects/{project}";
const MEMBER_PATH: &str = "sys/projects/{project}/members/{path}";
const SERVICE_PATH: &str = "sys/projects/{project}/services/{environment}/{name}";

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read, List], "sys/projects", "List the caller's projects.")
        .legacy_personal(Any, |ctx, actor, _| Ok(api::list(ctx, actor)?.into()))
        .returns::<ProjectList>()
        .without_recorded_data(),
    route(
        Sys,
        &[Read],
        "sys/environment",
        "Read which environment of a project the calling service was added to.",
    )
    .legacy_personal(Any, |ctx, actor, _| Ok(own_environment(ctx, actor)?.into()))
    .returns::<ServiceEnvironment>(),
    route(Sys, &[Read], PROJECT_PATH, "Read a project, with its members and services.")
        .reply(|ctx, request| {
            if ProjectQuery::parse(request.fields)?.summary {
                api::read_summary(ctx, &request.actor(), request.captured)
            } else {
                api::read(ctx, &request.actor(), request.captured)
            }
        })
        .parameters(&[ProjectQuery::FIELDS])
        .returns::<Either<ProjectDetails, ProjectSummary>>()
        .without_recorded_data(),
    route(Sys, &[Write], PROJECT_PATH, "Create, adopt or update a project.")
        .plan(Since(TEAMS), |ctx, request| {
            api::write(ctx, &request.actor(), request.captured, request.fields)
        })
        .fields(&[ProjectRequest::FIELDS])
        .returns::<ProjectDetails>()
        .scanning(),
    route(Sys, &[Delete], PROJECT_PATH, "Delete a project. Its secrets stay.")
        .plan(Since(TEAMS), |ctx, request| api::delete(ctx, &request.actor(), request.captured))
        .parameters(&[DELETION]),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/rename",
        "Rename a project or an environment. The former name keeps working.",
    )
    .plan(Since(PROJECT_INDEX), |ctx, request| {
        // A mistyped `environment` must not rename the project.
        refuse_unknown_fields(request)?;
        rename::rename(ctx, &request.actor(), request.captured, request.fields)
    })
    .fields(&[RenameRequest::FIELDS])
    .returns::<ProjectSummary>()
    .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/release-name",
        "Stop accepting a former name of a project or an environment.",
    )
    .plan(Since(PROJECT_INDEX), |ctx, request| {
        rename::release_name(ctx, &request.actor(), request.captured, request.fields)
    })
    .fields(&[ReleaseNameRequest::FIELDS])
    .returns::<ProjectSummary>(),
    route(
        Sys,
        &[Write],
        "sys/previews",
        "Create or extend an environment that inherits from another, and expires.",
    )
    .legacy_personal(Since(PROJECT_INDEX), preview::write)
    .fields(&[PreviewRequest::FIELDS])
    .returns::<ProjectEnvironment>(),
    route(Sys, &[Write], "sys/previews/remove", "Remove a preview, with its services and secrets.")
        .legacy_personal(Since(PROJECT_INDEX), preview::remove)
        .fields(&[PreviewName::FIELDS]),
    route(Sys, &[Write], MEMBER_PATH, "Add a member, or change their role.")
        .plan(Since(TEAMS), |ctx, request| {
            member::write(ctx, &request.actor(), request.param("project"), request.captured, request.fields)
        })
        .fields(&[ProjectMemberRequest::FIELDS])
        .returns::<ProjectMember>()
        .scanning(),
    route(Sys, &[Delete], MEMBER_PATH, "Remove a member.").plan(Since(TEAMS), |ctx, request| {
        member::delete(ctx, &request.actor(), request.param("project"), request.captured)
    }),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/confirm/{path}",
        "Confirm that a member is another person than those who let them in.",
    )
    .plan(Since(TEAMS), confirm)
    .no_fields()
    .returns::<ProjectMember>(),
    route(Sys, &[Write], "sys/projects/{project}/groups", "Set the role of a group of OIDC, LDAP or GitHub.")
        .plan(Since(TEAMS), |ctx, request| {
            group::write(ctx, &request.actor(), request.captured, request.fields)
        })
        .fields(&[ProjectGroup::FIELDS])
        .returns::<ProjectGroup>()
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/shared/{environment}",
        "Let all who read an environment read another secret too.",
    )
    .plan(Since(TEAMS), |ctx, request| {
        sharing::write(ctx, &request.actor(), request.param("project"), request.captured, request.fields)
    })
    .fields(&[ShareRequest::FIELDS])
    .returns::<Either<SharedPaths, ProposedShare>>(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/unshare",
        "Stop sharing a secret of this project with another one.",
    )
    .plan(Since(TEAMS), |ctx, request| {
        sharing::withdraw(ctx, &request.actor(), request.captured, request.fields)
    })
    .fields(&[UnshareRequest::FIELDS])
    .returns::<ProposedShare>(),
    route(Sys, &[Read], SERVICE_PATH, "Read a service, with the lines that start it.")
        .reply(|ctx, request| service(request).read(ctx))
        .parameters(&[ClusterAddress::FIELDS])
        .returns::<ServiceSetup>(),
    route(Sys, &[Write], SERVICE_PATH, "Add a service, which reads one environment.")
        .plan(Since(TEAMS), |ctx, request| service(request).add(ctx))
        .fields(&[AddServiceRequest::FIELDS])
        .returns::<ServiceSetup>(),
    route(Sys, &[Delete], SERVICE_PATH, "Remove a service, and revoke its tokens.")
        .plan(Since(TEAMS), |ctx, request| service(request).remove(ctx))
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/services/{environment}/{name}/secret",
        "Give a service a new secret.",
    )
    .plan(Since(TEAMS), |ctx, request| service(request).renew_secret(ctx))
    .fields(&[ServiceSecretRequest::FIELDS])
    .returns::<ServiceSetup>()
    .scanning(),
];

pub(super) fn service<'a>(request: &'a Permitted<'_>) -> ServiceRequest<'a> {
    let [project, environment, name] = ["project", "environment", "name"].map(|part| request.param(part));
    ServiceRequest { actor: request.actor(), project, environment, name, fields: request.fields }
}

fn confirm(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let actor = request.actor();
    member::confirm(ctx, &actor, request.param("project"), request.captured, |ctx, txn, project, member| {
        if actor.is_administrator() {
            Ok(())
        } else {
            approver::check_independent(ctx, txn, &actor, project, member)
        }
    })
}
