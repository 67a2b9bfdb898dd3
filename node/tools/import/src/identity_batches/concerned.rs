//! Finds the people whose restrictions were not imported, and which of their logins the cluster would not
//! refuse.

use std::collections::{BTreeMap, BTreeSet};

use conclave_toolkit::failure::Failure;
use serde_json::json;

use super::{ENTITIES, GROUPS, Results, Source, alias_id, distinct, login_key, membership_id, policies};
use crate::importer::Importer;
use crate::json::{has_members, lenient};
use crate::responses::Identity;
use crate::stored::identity::{Alias, Group, entities, groups};

/// Returns the groups in `open`, and all groups nested in them.
fn with_descendants(mut open: Vec<String>, mut children: BTreeMap<String, Vec<String>>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    while let Some(id) = open.pop() {
        open.extend(children.remove(&id).unwrap_or_default());
        found.insert(id);
    }
    found
}

impl Source<'_> {
    /// Records as gaps the members and aliases of groups that lack a restriction, and adds the members of
    /// held-back groups to `results`.
    pub(super) async fn find_gaps_of_groups(
        &self,
        importer: &mut Importer,
        results: &mut Results,
    ) -> Result<(), Failure> {
        let Results { failed, held_back, held_while_member } = results;

        // First find the groups that lack something at the target, and how the groups are nested.
        let mut children_here = BTreeMap::<String, Vec<String>>::new();
        let mut children = BTreeMap::<String, Vec<String>>::new();
        let mut incomplete = Vec::new();
        for bucket in groups(&self.folder) {
            for group in bucket?.1 {
                let parents = Vec::from_iter(group.parent_ids.iter().filter(|id| self.existing.contains(id)));
                let mut is_here = !failed.contains(&group.id)
                    && parents.iter().all(|parent| !failed.contains(&membership_id(parent, &group.id)));
                if !importer.selection.covers(&format!("{GROUPS}{}", group.name)) {
                    is_here = self.has_group(importer, &group, &parents).await?;
                }

                for parent in parents {
                    children.entry(parent.clone()).or_default().push(group.id.clone());
                    if is_here {
                        children_here.entry(parent.clone()).or_default().push(group.id.clone());
                    }
                }
                if !is_here || held_back.contains(&group.id) || importer.gaps.names_policy(&group.policies) {
                    incomplete.push(group.id);
                }
            }
        }

        let lacking = with_descendants(incomplete, children);
        *held_back = with_descendants(held_back.iter().cloned().collect(), children_here);

        // Then find the entities and logins that these groups affect. They are "open" if nothing holds
        // them back.
        let mut open_members = BTreeSet::new();
        let mut open_logins = BTreeSet::new();
        let mut refused_logins = BTreeSet::new();
        for bucket in groups(&self.folder) {
            for group in bucket?.1 {
                let is_held_back = held_back.contains(&group.id);
                for id in &group.entity_ids {
                    let has_failed = failed.contains(&membership_id(&group.id, id));
                    if !has_failed && !lacking.contains(&group.id) {
                        continue;
                    }
                    importer.gaps.entities.insert(id.clone());
                    if has_failed || !is_held_back {
                        open_members.insert(id.clone());
                    } else if group.alias.is_some() {
                        held_while_member.insert(id.clone());
                    } else {
                        held_back.insert(id.clone());
                    }
                }

                let Some(alias) = distinct(group.alias.as_slice()).next() else { continue };
                let has_failed = failed.contains(&alias_id(&group.id, alias));
                if is_held_back && !has_failed {
                    refused_logins.insert(login_key(alias));
                } else if has_failed || lacking.contains(&group.id) {
                    open_logins.insert(login_key(alias));
                }
            }
        }

        held_while_member.retain(|id| !open_members.contains(id));
        importer.gaps.open_aliases.extend(&open_logins - &refused_logins);
        Ok(())
    }

    /// Whether the target has a group with the source's policies, parents, alias and members.
    async fn has_group(
        &self,
        importer: &mut Importer,
        group: &Group,
        parents: &[&String],
    ) -> Result<bool, Failure> {
        let target =
            importer.read_target(&format!("identity/group/id/{}", group.id)).await?.unwrap_or_default();
        let here: Identity = lenient(&target);

        let wanted =
            json!({ "id": group.id, "policies": policies(&group.policies), "parent_group_ids": parents });
        let has_alias =
            group.alias.as_ref().is_none_or(|alias| here.alias.name.as_ref() == Some(&alias.name));
        let members = BTreeSet::from_iter(here.member_entity_ids.iter());
        let has_entities = group.entity_ids.iter().all(|id| {
            members.contains(id) || !self.existing.contains(id) || importer.offboarded.entity_ids.contains(id)
        });
        Ok(has_members(&target, &wanted) && has_alias && has_entities)
    }

    /// Records as gaps the entities that lack a restriction or are held back, and their aliases.
    pub(super) async fn find_gaps_of_entities(
        &self,
        importer: &mut Importer,
        results: &Results,
    ) -> Result<(), Failure> {
        let Results { failed, held_back, held_while_member } = results;
        let mut refused_logins = BTreeSet::new();
        for bucket in entities(&self.folder) {
            for entity in bucket?.1 {
                if importer.offboarded.entity_ids.contains(&entity.id) {
                    continue;
                }
                let is_plain = self.is_plain(&entity);
                let mut is_here = !failed.contains(&entity.id)
                    && entity.aliases.iter().all(|alias| !failed.contains(&alias_id(&entity.id, alias)));
                if !is_plain && !importer.selection.covers(&format!("{ENTITIES}{}", entity.name)) {
                    let target = importer
                        .read_target(&format!("identity/entity/id/{}", entity.id))
                        .await?
                        .unwrap_or_default();
                    let here: Identity = lenient(&target);
                    let has =
                        |alias: &Alias| here.aliases.iter().any(|own| own.id.as_ref() == Some(&alias.id));
                    let wanted = json!({ "id": entity.id, "policies": policies(&entity.policies), "disabled": entity.disabled, "metadata": entity.metadata });
                    is_here = has_members(&target, &wanted) && distinct(&entity.aliases).all(has);
                }

                let gaps = &mut importer.gaps;
                let has_own_gap = !is_here || gaps.names_policy(&entity.policies);
                let is_held_back = held_back.contains(&entity.id)
                    || (held_while_member.contains(&entity.id) && !has_own_gap);
                if is_held_back {
                    let here = distinct(&entity.aliases)
                        .filter(|alias| !failed.contains(&alias_id(&entity.id, alias)));
                    refused_logins.extend(here.map(login_key));
                }
                if has_own_gap || is_held_back || gaps.entities.contains(&entity.id) {
                    if !is_plain {
                        gaps.aliases.extend(distinct(&entity.aliases).map(login_key));
                    }
                    gaps.entities.extend(entity.merged_ids.into_iter().chain([entity.id]));
                }
            }
        }

        importer.gaps.open_aliases.extend(&importer.gaps.aliases - &refused_logins);
        Ok(())
    }
}
