//! `sys/access/assigned`: the own policies of all users, roles, groups or entities in one folder of the API. It spares
//! a client one read for each, and shows no more than those reads would.

use conclave_api::review::PagePosition;
use conclave_kernel::crypto::Kind;
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, Operation, Reply, stored};
use conclave_schema::{Request, Response};
use serde_json::{Map, Value};

use super::Review;
use crate::identity;
use crate::policy::Right;
use crate::token::role::Role;

#[derive(Request)]
pub struct AssignedQuery {
    /// A folder of users, roles, groups or entities, such as `auth/userpass/users` or `identity/group/id`.
    #[api(required)]
    folder: String,
}

#[derive(Response)]
pub struct AssignedPolicies {
    assignments: Vec<PolicyAssignment>,
    #[api(flatten)]
    page: PagePosition,
}

#[derive(Response)]
struct PolicyAssignment {
    /// The path at which the user, role, group or entity is read.
    path: String,
    /// The policies that it names itself. For a token role, the allowed policies.
    policies: Vec<String>,
}

pub fn list(
    ctx: &Context<'_>,
    review: Review<'_>,
    query: &Map<String, Value>,
) -> Result<Reply<AssignedPolicies>, Error> {
    let folder = format!("{}/", AssignedQuery::parse(query)?.folder.trim_matches('/'));
    if !review.acl.holds(&Right::new(Operation::List, &folder)) {
        return Err(Error::Denied);
    }

    let mut page = SortedPage::parse(query)?;
    each_in(ctx, review, &folder, &mut |name, policies| {
        let path = format!("{folder}{name}");
        if review.acl.holds(&Right::new(Operation::Read, &path)) {
            page.add(path.clone(), || PolicyAssignment { path, policies });
        }
        Ok(())
    })?;

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&AssignedPolicies { assignments: rows, page: PagePosition { total, next } }))
}

/// Calls `visit` with the name and the policies of everything in `folder`.
fn each_in(
    ctx: &Context<'_>,
    review: Review<'_>,
    folder: &str,
    visit: &mut dyn FnMut(String, Vec<String>) -> Result<(), Error>,
) -> Result<(), Error> {
    match folder {
        "identity/entity/id/" => {
            return identity::each_entity(ctx, |entity| visit(entity.id, entity.policies));
        }
        "identity/group/id/" => return identity::each_group(ctx, |group| visit(group.id, group.policies)),
        "auth/token/roles/" => {
            return stored::each(ctx.view, ctx.barrier, Kind::TokenRole, 0, |role: Role| {
                visit(role.name, role.allowed_policies)
            });
        }
        _ => {}
    }

    for (mount, method) in review.login_mounts() {
        let Some(below) = folder.strip_circumfix(mount.path(), "/") else { continue };
        let wants_groups = method.group_folder() == Some(below);
        if wants_groups || method.subject_folder() == below {
            return method.each_subject(ctx, mount, &mut |subject| {
                if subject.is_group != wants_groups {
                    return Ok(());
                }
                visit(subject.name, subject.params.policies)
            });
        }
    }
    Err(Error::invalid(
        "folder must be a folder of users, roles, groups or entities, such as auth/userpass/users",
    ))
}
