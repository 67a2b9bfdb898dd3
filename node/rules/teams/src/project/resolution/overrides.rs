//! In a preview, a key of its own wins against an inherited key of the same name in another secret. Otherwise a change of
//! the parent could give the preview a duplicate, and so make it unreadable.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Context, Error};
use conclave_kv::WipedValue;
use conclave_kv::member::{Member, Outline};

use crate::project::Environment;

/// The keys that a preview has itself, each with the names of the secrets that have it.
#[derive(Default)]
pub(super) struct Overrides(BTreeMap<String, BTreeSet<String>>);

impl Overrides {
    /// `environment` is `None` unless `members` stand for a whole environment.
    pub fn find<'m>(
        ctx: &Context<'_>,
        environment: Option<&Environment>,
        members: impl IntoIterator<Item = &'m Member<'m>>,
    ) -> Result<Self, Error> {
        let mut overrides = Self::default();
        if environment.is_some_and(|environment| environment.preview.is_some()) {
            for member in members {
                for key in member.own_keys(ctx)? {
                    overrides.0.entry(key).or_default().insert(member.name.clone());
                }
            }
        }
        Ok(overrides)
    }

    /// Whether readers of the environment do not get `key` from `member`, because another secret overrides it.
    pub fn hides(&self, member: &Member<'_>, key: &str) -> bool {
        self.0.get(key).is_some_and(|holders| !holders.contains(&member.name))
    }

    /// Removes the hidden keys from the fields of `member`, and returns their names.
    pub fn remove_from_fields(&self, member: &Member<'_>, fields: &mut WipedValue) -> Vec<String> {
        let Some(fields) = fields.0.as_object_mut() else { return Vec::new() };
        let hidden = Vec::from_iter(fields.keys().filter(|key| self.hides(member, key)).cloned());
        for key in &hidden {
            drop(fields.remove(key).map(WipedValue));
        }
        hidden
    }

    pub fn remove_from_outline(
        &self,
        member: &Member<'_>,
        Outline { keys, origins, guarded, .. }: &mut Outline,
    ) {
        for names in [keys, &mut origins.inherited, &mut origins.references, &mut origins.empty] {
            names.retain(|key| !self.hides(member, key));
        }
        guarded.retain(|found| !self.hides(member, &found.key));
        origins.targets.retain(|key, _| !self.hides(member, key));
    }
}
