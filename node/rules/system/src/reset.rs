//! Which of a person's credentials end when their account is reset. The person's certificates, and the credentials
//! that the person made for others, may keep servers running. So a forgotten password does not end those.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::Entity;
use conclave_kernel::credential::Selection;
use conclave_kernel::{Context, Error};

use crate::credentials::{Credentials, Tally, own_types};

#[derive(Default)]
pub struct Extent {
    pub ending: Tally,
    /// The number of credentials that stay valid, by the name of their type.
    pub staying: BTreeMap<&'static str, u64>,
}

/// Finds which of an entity's credentials a reset ends, and which stay. This reads every credential.
pub fn extent(ctx: &Context<'_>, all: Credentials<'_>, entity: &Entity) -> Result<Extent, Error> {
    let ids: BTreeSet<_> = entity.ids().cloned().collect();
    let selection = Selection { holders: ids.clone(), makers: ids, everything: false };
    let mut extent = Extent::default();
    all.each(ctx, &selection, &mut |kind, mount, credential| {
        let is_held = selection.holders.contains(&credential.holder);
        if is_held && own_types().any(|own| own.name == kind.name) {
            extent.ending.add(kind, mount, credential);
        } else if is_held || selection.is_maker(&credential.maker) {
            *extent.staying.entry(kind.name).or_default() += 1;
        }
        Ok(())
    })?;
    Ok(extent)
}
