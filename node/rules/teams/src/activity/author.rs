//! The names by which entries show their authors.

use conclave_access::identity::{self, former};
use conclave_kernel::credential::Maker;
use conclave_kernel::{Context, Error, MountTable};

use crate::project::member::{display_name, is_for_programs};

/// The author of a change, as stored with that change. A field is empty if it was not recorded.
#[derive(Clone, Default)]
pub(crate) struct Author {
    /// The display name of the author's token, such as `userpass-ann`.
    pub name: String,
    pub entity_id: String,
}

impl From<&Maker> for Author {
    fn from(maker: &Maker) -> Self {
        Self { name: maker.name.clone(), entity_id: maker.entity_id.clone() }
    }
}

impl Author {
    /// Returns the name to show: for a person the name in the list of members, and for any other author the
    /// token's display name.
    pub fn shown(self, ctx: &Context<'_>, mounts: &MountTable) -> Result<Option<String>, Error> {
        let recorded = Some(self.name).filter(|name| !name.is_empty());
        if self.entity_id.is_empty() {
            return Ok(recorded);
        }

        let entity = match identity::entity(ctx, &self.entity_id)? {
            Some(found) => Some(found.value),
            None => former::load(ctx.view, ctx.barrier, &self.entity_id)?,
        };
        let Some(entity) = entity else { return Ok(recorded) };

        // A program's alias is not shown, because it may be a part of its credential, such as a role ID.
        let is_person = entity.aliases.iter().all(|alias| {
            mounts.iter().any(|mount| mount.accessor() == alias.mount_accessor && !is_for_programs(mount))
        });
        let name = display_name(&entity);
        let is_random = name.starts_with("entity_");
        Ok(if is_person && !is_random { Some(name.to_owned()) } else { recorded })
    }
}
