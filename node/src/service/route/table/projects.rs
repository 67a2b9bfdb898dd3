//! Projects, with their members and services.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, boolean, choice, text, texts};
use conclave_kernel::format::TEAMS;
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan};
use conclave_teams::project::{api, group, member};
use conclave_teams::request::approver;
use conclave_teams::service::{ServiceRequest, own_environment};
use conclave_teams::sharing;

use super::super::Label::Sys;
use super::super::row::Format::{Any, Since};
use super::super::row::{Route, route};
use crate::service::plan::Permitted;

const PROJECT_PATH: &str = "sys/projects/{project}";
const MEMBER_PATH: &str = "sys/projects/{project}/members/{path}";
const SERVICE_PATH: &str = "sys/projects/{project}/services/{environment}/{name}";

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read, List], "sys/projects", "List the caller's projects.")
        .personal(Any, |ctx, actor, _| Ok(api::list(ctx, actor)?.into())),
    route(
        Sys,
        &[Read],
        "sys/environment",
        "Read which environment of a project the calling service was added to.",
    )
    .personal(Any, |ctx, actor, _| Ok(own_environment(ctx, actor)?.into())),
    route(Sys, &[Read], PROJECT_PATH, "Read a project, with its members and services.")
        .reply(|ctx, request| api::read(ctx, &request.actor(), request.captured)),
    route(Sys, &[Write], PROJECT_PATH, "Create, adopt or update a project.")
        .plan(Since(TEAMS), |ctx, request| {
            api::write(ctx, &request.actor(), request.captured, request.fields)
        })
        .fields(&[PROJECT])
        .scanning(),
    route(Sys, &[Delete], PROJECT_PATH, "Delete a project. Its secrets stay.")
        .plan(Since(TEAMS), |ctx, request| api::delete(ctx, &request.actor(), request.captured))
        .parameters(&[DELETION]),
    route(Sys, &[Write], MEMBER_PATH, "Add a member, or change their role.")
        .plan(Since(TEAMS), |ctx, request| {
            member::write(ctx, &request.actor(), request.param("project"), request.captured, request.fields)
        })
        .fields(&[MEMBER])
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
    .no_fields(),
    route(Sys, &[Write], "sys/projects/{project}/groups", "Set the role of a group of OIDC, LDAP or GitHub.")
        .plan(Since(TEAMS), |ctx, request| {
            group::write(ctx, &request.actor(), request.captured, request.fields)
        })
        .fields(&[GROUP])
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
    .fields(&[SHARED, GROUNDS]),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/unshare",
        "Stop sharing a secret of this project with another one.",
    )
    .plan(Since(TEAMS), |ctx, request| {
        sharing::withdraw(ctx, &request.actor(), request.captured, request.fields)
    })
    .fields(&[UNSHARE, GROUNDS]),
    route(Sys, &[Read], SERVICE_PATH, "Read a service, with the lines that start it.")
        .reply(|ctx, request| service(request).read(ctx))
        .parameters(&[ADDRESS]),
    route(Sys, &[Write], SERVICE_PATH, "Add a service, which reads one environment.")
        .plan(Since(TEAMS), |ctx, request| service(request).add(ctx))
        .fields(&[SERVICE, ADDRESS]),
    route(Sys, &[Delete], SERVICE_PATH, "Remove a service, and end its tokens.")
        .plan(Since(TEAMS), |ctx, request| service(request).remove(ctx))
        .scanning(),
    route(
        Sys,
        &[Write],
        "sys/projects/{project}/services/{environment}/{name}/secret",
        "Give a service a new secret.",
    )
    .plan(Since(TEAMS), |ctx, request| service(request).renew_secret(ctx))
    .fields(&[NEW_SECRET, ADDRESS])
    .scanning(),
];

const PROJECT: &[Field] = &[
    choice("mode", "create adopt update", "`adopt` takes a folder with secrets. Default: create or update."),
    text("description", "What the project is for."),
    text("mount", "The KV v2 mount that has its folder. Default: `secret`."),
    texts(
        "environments",
        "All of them. Default: `dev`, `staging` and `prod`, or those of an adopted folder.",
    ),
    texts("production", "The environments whose values only maintainers read. Default: by their names."),
    texts("approve_changes", "The environments in which changes need approval. Default: none."),
    choice(
        "emergency",
        "maintainers developers-read developers nobody",
        "Who may skip an approval. With `developers-read`, developers may only to read. Default: `maintainers`.",
    ),
    boolean("repair", "Generate its policies and groups again, also those that were edited."),
    boolean("dry_run", "Show the result, and change nothing."),
];
const MEMBER: &[Field] = &[choice("role", "viewer developer maintainer", "The member's role.").required()];
const GROUP: &[Field] = &[
    text("mount", "The path of the login method, such as `oidc`.").required(),
    text("name", "The group's name, as the login method reports it.").required(),
    choice("role", "viewer developer maintainer none", "The role of its members.").required(),
];
const SHARED: &[Field] = &[
    text("path", "A secret with its mount, or a folder with a slash at its end.").required(),
    boolean("remove", "Stop sharing it."),
];
const GROUNDS: &[Field] = &[
    text(
        "reason",
        "Proposes it, if changes need approval in the environment. The answer then has the request's `id`.",
    ),
    boolean("emergency", "With `reason`: skip the approval, and raise an alert."),
];
const UNSHARE: &[Field] = &[
    text("path", "The secret or folder, as `shared_with` has it.").required(),
    text("environment", "Who reads it, as `PROJECT/ENV`.").required(),
];
const SERVICE: &[Field] = &[
    choice("method", "approle kubernetes github", "How it logs in. Default: `approle`."),
    text("mount", "The path of the login method. Default: `approle`, `kubernetes` or `github-actions`."),
    text("namespace", "For `kubernetes`: the namespace of its service account."),
    text("service_account", "For `kubernetes`. Default: the service's name."),
    text("repository", "For `github`: `OWNER/NAME`."),
    text("repository_id", "For `github`: the repository's number. Default: that of the first login."),
    text("repository_owner_id", "For `github`: its owner's number. Default: that of the first login."),
    text("allow_events", "For `github`: `workflow_run` or `issue_comment`, or both with a comma."),
    text(
        "branch",
        "For `github`: only workflows of this branch. Production needs this or one of the next two.",
    ),
    text("tag", "For `github`: only workflows of this tag, in which `*` stands for any text."),
    text("github_environment", "For `github`: only jobs in this environment of the repository."),
];
const NEW_SECRET: &[Field] = &[boolean("keep_old", "Its earlier secrets and their tokens stay valid.")];
const ADDRESS: &[Field] = &[text("address", "The cluster's URL, for the lines that start the service.")];

fn service<'a>(request: &'a Permitted<'_>) -> ServiceRequest<'a> {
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
