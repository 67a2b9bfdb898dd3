//! What stays on record when a person leaves: the roles that they have lost, and the values that they knew.
//!
//! ```text
//! Leaver ["roles", project ID, entity ID]  for the project's activity
//! Leaver ["values", person, number]        one part of the values
//! ```
//!
//! The records exist since storage format 11. An offboarding never waits for that format: it goes without them.

use conclave_access::identity::{self, ResolvedEntity};
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::Maker;
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::Merge;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, stored};
use conclave_kv::known_values::{KnownSecret, KnownValues};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::project::Project;
use crate::project::member::display_name;

pub(crate) const RECORD_TYPES: &[RecordType] =
    &[RecordType::new(Kind::Leaver, "notes about people who have left", Class::Derived(Merge::Union))];

/// How long the records are kept: as long as a deleted entity is found by its name.
const KEPT_MS: u64 = 366 * DAY_MS;
/// A part takes no further secret once it has this many bytes.
const PART_BYTES: usize = 256 * 1024;

/// The end of a role by the deletion of its holder, which leaves no version in the history of any group.
#[derive(Serialize, Deserialize)]
pub(crate) struct LostRole {
    pub entity_id: String,
    pub name: String,
    pub is_offboarded: bool,
    pub at_ms: u64,
    /// The name and the entity ID of the caller who deleted the entity.
    pub by: (String, String),
}

/// Returns the prefix of the keys of a project's lost roles.
pub(crate) fn roles_prefix(ctx: &Context<'_>, project: &Project) -> Vec<u8> {
    ctx.barrier.key(Kind::Leaver, ["roles", project.id.as_str()])
}

/// Notes the roles of the entities that `txn` deletes, whichever route it came from.
pub fn note_lost_roles(ctx: &mut Context<'_>, txn: &mut Txn, maker: impl Fn() -> Maker) -> Result<(), Error> {
    let mut people = Vec::new();
    for write in txn.writes.iter().filter(|write| write.value.is_none() && Kind::Entity.matches(&write.key)) {
        let Some(record) = ctx.view.get(&write.key)? else { continue };
        let id = ctx.barrier.open(&write.key, &record.sealed)?.path;
        if identity::is_entity(ctx, &id)? {
            people.extend(ResolvedEntity::load(ctx.view, ctx.barrier, &id)?);
        }
    }
    people.retain(|person| person.policies.iter().any(|policy| policy.starts_with("project.")));
    if people.is_empty() {
        return Ok(());
    }

    let projects = Project::all(ctx)?;
    let Maker { name, entity_id, .. } = maker();
    let until_ms = ctx.now_ms + KEPT_MS;
    for person in people {
        let id = person.entity.id.as_str();
        let revocation = ctx.barrier.key(Kind::Revocation, [id]);
        let lost = LostRole {
            entity_id: id.to_owned(),
            name: display_name(&person.entity).to_owned(),
            is_offboarded: txn.writes.iter().any(|write| write.key == revocation),
            at_ms: ctx.now_ms,
            by: (name.clone(), entity_id.clone()),
        };
        for project in &projects {
            if project.role_of(person.policies.iter().map(String::as_str)).is_some() {
                let key = ctx.barrier.key(Kind::Leaver, ["roles", project.id.as_str(), id]);
                stored::put(ctx, txn, &key, "role", &lost, until_ms)?;
            }
        }
    }
    Ok(())
}

/// The values that a person knew when they were offboarded, or one part of them.
#[derive(Serialize, Deserialize)]
pub(super) struct Departure {
    pub at_ms: u64,
    pub is_partial: bool,
    pub secrets: Vec<KnownSecret>,
}

impl Departure {
    /// Loads all parts. `person` is an entity's ID, or the name of a user who had none.
    pub fn load(ctx: &Context<'_>, person: &str) -> Result<Option<Self>, Error> {
        let mut parts = Vec::<Self>::new();
        let prefix = ctx.barrier.key(Kind::Leaver, ["values", person]);
        stored::each_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, |_, part| {
            parts.push(part);
            Ok(())
        })?;

        // An earlier user of the same name may have left further parts.
        parts.sort_by_key(|part| part.at_ms);
        let Some(mut whole) = parts.pop() else { return Ok(None) };
        for mut part in parts {
            if part.at_ms == whole.at_ms {
                whole.secrets.append(&mut part.secrets);
            }
        }
        Ok(Some(whole))
    }

    pub fn put(
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        person: &str,
        known: KnownValues<'_>,
    ) -> Result<(), Error> {
        let mut part = Self { at_ms: ctx.now_ms, is_partial: known.is_partial, secrets: Vec::new() };
        let mut secrets = known.into_secrets().peekable();
        for number in 0_u32.. {
            let mut bytes = 0;
            part.secrets.clear();
            while let Some(secret) = secrets.next_if(|_| bytes < PART_BYTES) {
                bytes += secret.bytes();
                part.secrets.push(secret);
            }

            let key = ctx.barrier.key(Kind::Leaver, ["values", person, number.to_string().as_str()]);
            stored::put(ctx, txn, &key, "values", &part, part.at_ms + KEPT_MS)?;
            if secrets.peek().is_none() {
                break;
            }
        }
        Ok(())
    }
}
