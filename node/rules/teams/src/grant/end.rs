//! Lowers or removes a grant, even in a project whose policies or groups were changed from outside.

use conclave_access::identity::{self, timed};
use conclave_access::review::preview::{Preview, append_step};
use conclave_api::teams::Role;
use conclave_kernel::backend::{Engines, RecordTypes};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Operation, Reply};
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_system::undo::on_view;
use serde_json::Value;

use crate::draft::Draft;
use crate::project::held::{Grant, ServiceLogin};
use crate::project::team::Team;
use crate::project::{self, Project};

/// The record types of the objects that grants consist of.
const TYPES: RecordTypes = RecordTypes {
    common: &[project::RECORD_TYPES, identity::RECORD_TYPES, conclave_system::record_types::OWN],
    engines: Engines(&[]),
    of_login_mount: |mount| METHODS.of(mount).map(|method| method.record_types()).unwrap_or_default(),
};

/// Runs `plan` with a new draft that ignores deletion protection, and appends the draft to `txn`. `plan` sees
/// the state after the writes that `txn` already has.
pub fn with_draft<T>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    author: Requester<'_>,
    plan: impl FnOnce(&mut Context<'_>, &mut Draft<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let preview = Preview::new(ctx.view, &txn.writes, None);
    let mut draft = Draft::new(TYPES, author);
    draft.ignores_protection = true;
    let result = plan(&mut on_view(ctx, &preview), &mut draft)?;
    append_step(txn, draft.finish(<Reply>::no_content()).txn);
    Ok(result)
}

/// Lowers a grant to the role `left`, or removes it if `left` is `None`. The tokens of a service are not
/// revoked here.
pub fn lower(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    project: &str,
    grant: &Grant,
    left: Option<Role>,
) -> Result<(), Error> {
    if let (Some(team), Grant::Member { entity_id }) = (Team::of_scope(ctx, project)?, grant) {
        return team.remove(ctx, draft, entity_id);
    }

    let mut project =
        draft.step(ctx, "sys/projects", |ctx, _, txn| Project::require_fixed(ctx, txn, project))?;
    match grant {
        Grant::Member { entity_id } => return lower_member(ctx, draft, &project, entity_id, left),
        Grant::Group { group_id } => return lower_group(ctx, draft, &project, group_id, left),
        Grant::Service(login) => {
            delete_role(ctx, draft, login)?;
            let services = std::mem::take(&mut project.services).into_iter();
            project.services =
                services.filter(|service| ServiceLogin::of(&project, service) != *login).collect();
        }
        Grant::Share { environment, id } => {
            for one in project.environments.iter_mut().filter(|one| one.fixed_name() == environment) {
                // Earlier releases could give two shares the same ID.
                while let Some(share) = one.shared.by_id(id) {
                    one.shared.remove(&share.shared);
                }
            }
        }
    }
    project::put_narrower(ctx, draft, &project)
}

/// Deletes a service's login role. Returns whether the role existed.
pub fn delete_role(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    login: &ServiceLogin,
) -> Result<bool, Error> {
    let Some(path) = draft.read(ctx, |ctx| login.role_path(ctx))? else { return Ok(false) };
    draft.login_method(ctx, Operation::Delete, &path, &Value::Null)?;
    Ok(true)
}

fn lower_member(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    entity_id: &str,
    left: Option<Role>,
) -> Result<(), Error> {
    let Some(entity) = draft.read(ctx, |ctx| identity::entity(ctx, entity_id))? else { return Ok(()) };
    for &role in Role::ALL {
        let Some(group) = identity::group_by_name(ctx, &project.role_name(role))? else { continue };
        let id = &group.value.id;
        let is_in = entity.value.group_ids.contains(id);
        let should_be_in = left == Some(role);
        if is_in != should_be_in {
            draft.set_member(ctx, id, entity_id, should_be_in)?;
        }

        // Temporary access ends with the membership.
        if left.is_none() {
            draft.step(ctx, &project.path(), |ctx, _, txn| timed::plan_end(ctx, txn, &entity.value, id))?;
        }
    }
    Ok(())
}

fn lower_group(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    group_id: &String,
    left: Option<Role>,
) -> Result<(), Error> {
    for &role in Role::ALL {
        let Some(own) = draft.read(ctx, |ctx| identity::group_by_name(ctx, &project.role_name(role)))? else {
            continue;
        };
        let mut members = own.value.member_group_ids;
        let should_be_in = left == Some(role);
        if members.contains(group_id) != should_be_in {
            members.retain(|id| id != group_id);
            if should_be_in {
                members.push(group_id.clone());
            }
            draft.set_subgroups(ctx, &own.value.id, members)?;
        }
    }
    Ok(())
}
