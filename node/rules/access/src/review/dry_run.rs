//! `sys/policies/dry-run`: who would gain and who would lose what, if a policy had another text.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_api::policy::ExplainedRule;
use conclave_api::review::{PagePosition, PolicyDryRun, PolicyDryRunRequest, PrincipalChanges, RightsChange};
use conclave_kernel::backend::PathRule;
use conclave_kernel::sorted_page::{PageRequest, Rows, SortedPage};
use conclave_kernel::{Context, Error, Operation, Reply};
use conclave_schema::Payload;

use super::policy_set::{Memo, PolicySet};
use super::{Review, owned, reading_policy};
use crate::policy::api::{Form, text_in};
use crate::policy::iam::{Cited, Statement, Truth};
use crate::policy::{Acl, Capabilities, Capability, Grant, PathSet, Policy, lint, name, store};

/// Stands for a path from a policy that the caller may not read.
const HIDDEN: &str = "(hidden)";

/// How the rights at some paths would change.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Change {
    pub gains: Vec<&'static str>,
    loses: Vec<&'static str>,
    pub conditions_change: bool,
}

pub fn answer(
    ctx: &Context<'_>,
    review: Review<'_>,
    policy_name: &str,
    payload: Payload<'_, (PolicyDryRunRequest, PageRequest)>,
    below_mount: &dyn Fn(&PathRule<'_>) -> Vec<String>,
) -> Result<Reply<PolicyDryRun>, Error> {
    let mut page = SortedPage::parse(payload.json())?;
    let policy_name = name::normalised(policy_name)?;
    if name::is_fixed(&policy_name) {
        return Err(Error::invalid(format!("cannot update {policy_name:?} policy")));
    }
    // The response shows the policy's present rules.
    review.acl.require(&reading_policy(&policy_name))?;
    let (text, _) = text_in(Form::Policies, payload.json())?;
    let policy =
        Policy::parse(&text).map_err(|error| Error::invalid(format!("failed to parse policy: {error}")))?;
    let mut warnings = lint::lint(&policy, below_mount, ctx.now_ms);

    let before = PolicySet::load(ctx, |_| true)?;
    let mut after = before.clone();
    after.insert(&store::with_mounts(ctx.view, ctx.barrier, &policy_name, policy)?);

    let mut results = Memo::new();
    let mut holders = 0_u64;
    warnings.extend(review.each_possible_principal(ctx, &mut |principal| {
        let mut held = principal.policies().into_iter().chain(principal.denying_policies());
        if principal.is_disabled() || held.all(|name| name != policy_name) {
            return Ok(());
        }
        holders += 1;
        let compile = |policies: &PolicySet| policies.compile(&principal, ctx.now_ms);
        let fingerprint = before.fingerprint(&principal) + &after.fingerprint(&principal);
        let changes = results.get_or_compute(fingerprint, || {
            let before = compile(&before);
            let after = compile(&after);
            let mut changes = changes(&before, &after, &policy_name, &|grant| review.may_show(grant));
            if principal.stands_for_many() {
                changes.extend(changes_of_templates(&before, &after, &policy_name));
            }
            changes.extend(changes_of_statements(&before, &after, &policy_name));
            changes
        });
        if !changes.is_empty() {
            page.add(principal.key(), || PrincipalChanges {
                principal: principal.shown(),
                changes: changes.clone(),
            });
        }
        Ok(())
    })?);

    let Rows { rows, total, next } = page.into_rows();
    let report = PolicyDryRun { principals: rows, page: PagePosition { total, next }, holders };
    Ok(Reply { warnings, ..Reply::of(&report) })
}

/// Returns the changes of rights at the paths of the policy's rules. A decision can change only where such a
/// rule matches. The decision also depends on the other rules that match, so the paths that such a rule shares
/// with each other rule are compared too.
fn changes(
    before: &Acl,
    after: &Acl,
    policy_name: &str,
    may_show: &dyn Fn(&Grant) -> bool,
) -> Vec<RightsChange> {
    let grants: Vec<&Grant> = before.grants().chain(after.grants()).collect();
    let sets: Vec<PathSet<'_>> = grants.iter().map(|grant| PathSet::new(&grant.pattern)).collect();
    let mut rows = BTreeMap::new();
    for (grant, set) in grants.iter().zip(&sets) {
        if !grant.sources.iter().any(|source| *source.policy == *policy_name) {
            continue;
        }

        let change = change_at(before, after, set);
        let mut except = Vec::new();
        for (other, other_set) in grants.iter().zip(&sets) {
            let Some(part) = set.intersection(other_set) else { continue };
            let there = change_at(before, after, &part);
            if there != change {
                let path = if may_show(other) { part.text() } else { HIDDEN.to_owned() };
                except.push(path.clone());
                rows.entry(part.text()).or_insert((path, there, Vec::new()));
            }
        }

        except.sort_unstable();
        except.dedup();
        rows.insert(set.text(), (set.text(), change, except));
    }
    rows.into_values().filter_map(|(path, change, except)| change.into_row(path, except)).collect()
}

/// Returns the changes of rules with templates. For a role or group, templates get their values only when
/// somebody logs in, so these rules are compared as they are written.
fn changes_of_templates(before: &Acl, after: &Acl, policy_name: &str) -> Vec<RightsChange> {
    let mut by_path = BTreeMap::new();
    for (side, acl) in [before, after].into_iter().enumerate() {
        for source in acl.void().iter().filter(|source| *source.policy == *policy_name) {
            let sides = by_path.entry(source.path.clone()).or_insert([Capabilities::NONE; 2]);
            sides[side] = sides[side].united(source.capabilities);
        }
    }
    by_path
        .into_iter()
        .filter_map(|(path, [old, new])| Change::between(old, new).into_row(path, Vec::new()))
        .collect()
}

/// Returns the statements in IAM's language that are added or removed. They are compared as they are written.
fn changes_of_statements(before: &Acl, after: &Acl, policy_name: &str) -> Vec<RightsChange> {
    let [old, new] = [before, after].map(|acl| {
        let own = acl.attached().iter().filter(|attached| *attached.name == *policy_name);
        own.flat_map(|attached| &attached.document.statements).collect::<Vec<&Statement>>()
    });

    let name = Arc::from(policy_name);
    let mut rows = Vec::new();
    for (ones, others, is_added) in [(&old, &new, false), (&new, &old, true)] {
        for statement in ones.iter().filter(|one| !others.iter().any(|other| other.is_like(one))) {
            let rule = ExplainedRule::from(&Cited { policy: Some(&name), statement, applies: Truth::Maybe });
            let mut row = RightsChange {
                path: rule.path,
                conditions_change: statement.has_conditions(),
                ..RightsChange::default()
            };
            if rule.capabilities.is_empty() && !row.conditions_change {
                continue;
            }
            if is_added {
                row.gains = rule.capabilities;
            } else {
                row.loses = rule.capabilities;
            }
            rows.push(row);
        }
    }
    rows
}

impl Change {
    fn between(old: Capabilities, new: Capabilities) -> Self {
        let only_in = |one: Capabilities, other: Capabilities| {
            let only = one.iter().filter(|capability| !other.has(*capability));
            only.map(Capability::name).collect()
        };
        Self { gains: only_in(new, old), loses: only_in(old, new), conditions_change: false }
    }

    /// Converts the change into a row of the report; `None`: nothing changes.
    fn into_row(self, path: String, except: Vec<String>) -> Option<RightsChange> {
        (self != Self::default()).then(|| RightsChange {
            path,
            except,
            gains: owned(self.gains),
            loses: owned(self.loses),
            conditions_change: self.conditions_change,
        })
    }
}

/// Compares both ACLs at an example path of `set`.
pub(super) fn change_at(before: &Acl, after: &Acl, set: &PathSet<'_>) -> Change {
    let path = set.example();
    let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
    let [old, new] =
        [before, after].map(|acl| acl.find(&path, operation).filter(|grant| !grant.capabilities.denies()));
    let capabilities = |grant: Option<&Grant>| grant.map_or(Capabilities::NONE, |grant| grant.capabilities);
    Change {
        conditions_change: old.zip(new).is_some_and(|(old, new)| old.constraints != new.constraints),
        ..Change::between(capabilities(old), capabilities(new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::testing::acl;

    /// The changes when the second of two policies goes from `old` to `new`.
    fn shown(other: &str, old: &str, new: &str) -> Vec<String> {
        let rows = changes(&acl(&[other, old]), &acl(&[other, new]), "p1", &|_| true);
        rows.iter()
            .map(|row| format!("{:?} +{:?} -{:?} {:?}", row.path, row.gains, row.loses, row.except))
            .collect()
    }

    #[test]
    fn a_new_rule_takes_away_what_a_wider_one_has_granted() {
        let wide = r#"path "kv/*" { capabilities = ["read", "update"] }"#;
        let narrow = r#"path "kv/prod/*" { capabilities = ["read", "list"] }"#;
        assert_eq!(shown(wide, "", narrow), [r#""kv/prod/*" +["list"] -["update"] []"#]);
    }

    #[test]
    fn nothing_is_gained_where_another_policy_grants_or_denies_it_already() {
        let rule = r#"path "kv/*" { capabilities = ["read"] }"#;
        assert!(shown(rule, "", rule).is_empty() && shown(rule, rule, "").is_empty());
        let denial = r#"path "kv/hr/*" { capabilities = ["deny"] }"#;
        assert_eq!(shown(denial, "", rule), [r#""kv/*" +["read"] -[] ["kv/hr/*"]"#]);
        let rows = changes(&acl(&[denial, ""]), &acl(&[denial, rule]), "p1", &|_| false);
        assert_eq!(rows[0].except, [HIDDEN], "the caller may not read the other policy");
    }

    #[test]
    fn templates_without_a_value_are_compared_as_written() {
        let rule = |capabilities| {
            format!(r#"path "kv/{{{{identity.entity.name}}}}" {{ capabilities = {capabilities} }}"#)
        };
        let old = acl(&[&rule(r#"["read", "list"]"#)]);
        let new = acl(&[&rule(r#"["read", "update"]"#)]);
        let rows = changes_of_templates(&old, &new, "p0");
        assert_eq!(rows.len(), 1);
        assert_eq!(rows[0].gains, ["update"]);
        assert_eq!(rows[0].loses, ["list"]);
        assert!(changes_of_templates(&old, &old, "p0").is_empty());
    }
}
