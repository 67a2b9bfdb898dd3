//! Assignments: the entities and groups that may log in to a client.

use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::list::Keys;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};

use super::client::Client;
use super::table::{ALLOW_ALL, Loaded, Table};
use super::{OidcCall, check_name, names};
use crate::identity::ResolvedEntity;

#[derive(Clone, Default, Serialize, Deserialize, Request, Response)]
#[api(settings, ignored = "name")]
pub struct Assignment {
    /// The entities that may log in.
    #[api(drop_blanks)]
    pub entity_ids: Vec<String>,
    /// The groups whose members may log in.
    #[api(drop_blanks)]
    pub group_ids: Vec<String>,
}

impl Assignment {
    pub fn everybody() -> Self {
        Self { entity_ids: vec!["*".to_owned()], group_ids: vec!["*".to_owned()] }
    }

    fn names(&self, who: &ResolvedEntity) -> bool {
        let is_one = |id: &String| *id == who.entity.id || who.entity.merged_ids.contains(id);
        let mut groups = who.direct_group_ids.iter().chain(&who.inherited_group_ids);
        self.entity_ids.iter().any(is_one) || groups.any(|group| self.group_ids.contains(group))
    }
}

/// Whether one of these assignments includes the entity, and the entity is not disabled.
pub fn is_assigned(table: &Table, assignments: &[String], who: &ResolvedEntity) -> bool {
    !who.entity.disabled
        && assignments.iter().any(|name| {
            name == ALLOW_ALL || table.assignments.get(name).is_some_and(|assignment| assignment.names(who))
        })
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    names(Loaded::load(ctx)?.table.assignments.keys())
}

pub fn read(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<Assignment>, Error> {
    let loaded = Loaded::load(ctx)?;
    let found = loaded.table.assignments.get(asked.captured).ok_or(Error::NotFound)?;
    Ok(Reply::of(found))
}

pub fn write(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, Assignment>,
) -> Result<Plan, Error> {
    check_name(asked.captured)?;
    if asked.captured == ALLOW_ALL {
        return Err(Error::invalid(format!("modification of assignment {ALLOW_ALL:?} not allowed")));
    }

    let loaded = Loaded::load(ctx)?;
    let mut table = loaded.table.clone();
    let mut assignment = payload.update(table.assignments.remove(asked.captured).unwrap_or_default())?;
    for ids in [&mut assignment.entity_ids, &mut assignment.group_ids] {
        *ids = unique(ids.iter().map(|id| id.to_lowercase()));
    }
    table.assignments.insert(asked.captured.to_owned(), assignment);
    loaded.plan_write(ctx, &table, Vec::new())
}

/// Deletes an assignment.
///
/// # Errors
/// [`Error::Invalid`]: a client uses the assignment, or it is the built-in one.
pub fn delete(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    let loaded = Loaded::load(ctx)?;
    let name = asked.captured;
    if name == ALLOW_ALL {
        return Err(Error::invalid(format!("deletion of assignment {ALLOW_ALL:?} not allowed")));
    }
    let refers = |client: &Client| client.assignments.iter().any(|one| one == name);
    let clients = Table::names_where(&loaded.table.clients, refers);
    if !clients.is_empty() {
        return Err(Error::invalid(format!(
            "unable to delete the assignment because it is currently referenced by these clients: {}",
            clients.join(", ")
        )));
    }
    loaded.delete(ctx, |table| table.assignments.remove(name).is_some())
}

/// Removes duplicates, and keeps the order.
pub fn unique(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    for text in texts {
        if !kept.contains(&text) {
            kept.push(text);
        }
    }
    kept
}
