//! Finds statements that are valid, and do not do what their author probably meant.

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Harm, HarmKind, Mount, MountTable};

use super::action::Actions;
use super::condition::Condition;
use super::document::{Document, Effect, Statement};
use super::evaluate::Attached;
use super::key::Key;
use super::principal::Principal;
use super::question::{Asker, Question};
use super::text::{ArnPattern, SUFFIX_CHARS, Text};
use super::truth::Truth;

const ABOUT_SUFFIX: &str = "the ARN of a secret ends in a suffix, a hyphen and six characters";

/// A probable mistake in a secret's policy.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// A statement allows something to everybody.
    Public(String),
    /// A statement that allows is about another resource, and so has no effect.
    IdleAllow(String),
    /// A statement that denies is about another resource.
    IdleDeny(String),
}

impl Document {
    /// Returns warnings about a caller's policy. `exists` says whether a mount has a secret of a given name.
    pub fn lint(&self, settings: &CloudApis, exists: &dyn Fn(&str, &str) -> bool) -> Vec<String> {
        let mut warnings = self.ignored.clone();
        for statement in &self.statements {
            let mut warn =
                |warning: String| warnings.push(format!("statement {}: {warning}", statement.number));
            for resource in &statement.resources {
                if let Some(why) = never_matches(resource, settings, exists) {
                    warn(format!("the Resource {:?} {why}", resource.written));
                }
            }

            let is_for_all = statement.resources.iter().any(|resource| resource.fields.is_none());
            let idle = statement.spelled_out.iter().filter(|action| Actions::WITHOUT_RESOURCE.has(*action));
            if statement.effect == Effect::Allow && is_for_all == statement.excludes_resources {
                for action in idle {
                    warn(format!("{} is allowed only with \"Resource\": \"*\"", action.name()));
                }
            }
        }
        warnings
    }

    /// Returns a warning for each resource that names a renamed folder only by a former name.
    pub fn former_name_warnings(&self, settings: &CloudApis, mounts: &MountTable) -> Vec<String> {
        let mut warnings = Vec::new();
        for statement in &self.statements {
            for resource in &statement.resources {
                let renamed = mounts.iter().find_map(|mount| missed_rename(resource, settings, mount));
                if let Some((former, present)) = renamed {
                    warnings.push(format!(
                        "statement {}: {former} was renamed to {present}, and the Resource {:?} does not \
                         match that name. Statements match only the current name, even if a request uses the \
                         former name",
                        statement.number, resource.written
                    ));
                }
            }
        }
        warnings
    }

    /// Returns a harm for each renamed folder that the document denies only by a former name.
    pub fn idle_denials(&self, settings: &CloudApis, mounts: &MountTable) -> Vec<Harm> {
        let denying =
            self.statements.iter().filter(|one| one.effect == Effect::Deny && !one.excludes_resources);
        let resources = Vec::from_iter(denying.flat_map(|statement| &statement.resources));
        let missed =
            |resource: &ArnPattern| mounts.iter().find_map(|mount| missed_rename(resource, settings, mount));
        let is_named = |present: &str| {
            let name = present.rsplit('/').next().unwrap_or(present);
            resources.iter().any(|other| missed(other).is_none() && other.written.contains(name))
        };

        let idle = resources
            .iter()
            .filter_map(|resource| missed(resource))
            .filter(|(_, present)| !is_named(present));
        let text = |(former, present)| {
            format!("The Deny has no effect, because {former} was renamed to {present}: name that")
        };
        idle.map(|renamed| Harm::new(HarmKind::LiftedSafeguard, text(renamed))).collect()
    }

    /// Checks the document as the policy of the secret with this ARN, or of any secret if `arn` is `None`.
    pub fn findings(&self, arn: Option<&str>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for statement in &self.statements {
            let number = statement.number;
            if statement.effect == Effect::Allow
                && statement.principals.contains(&Principal::Everybody)
                && !statement.conditions.iter().any(Condition::narrows_callers)
            {
                findings.push(Finding::Public(format!(
                    "statement {number} allows access to everybody who has a token"
                )));
            }

            let lacks_suffix = match arn {
                Some(arn) if statement.names(arn) => continue,
                Some(arn) => statement.names(without_suffix(arn)),
                None if !statement.resources.iter().any(lacks_suffix) => continue,
                None => true,
            };
            let why = if lacks_suffix { format!(", since {ABOUT_SUFFIX}") } else { String::new() };
            let message =
                format!("the Resource of statement {number} does not match the secret{why}: write \"*\"");
            findings.push(match statement.effect {
                Effect::Allow => Finding::IdleAllow(message),
                Effect::Deny => Finding::IdleDeny(message),
            });
        }
        findings
    }
}

impl Statement {
    /// Returns the principals that the statement spells out, also in conditions, such as `user/kim`.
    pub(crate) fn principal_names(&self) -> Vec<String> {
        let all =
            self.principals.iter().cloned().chain(self.conditions.iter().flat_map(Condition::principals));
        all.filter_map(|principal| match principal {
            Principal::Named { name, .. } => Some(name),
            Principal::Everybody | Principal::Account(_) => None,
        })
        .collect()
    }

    pub(crate) fn is_about_secrets(&self) -> bool {
        self.may_name(&|_, _| true)
    }

    /// Whether the statement can apply to any secret of a mount, judged by the region and the account in
    /// their ARNs.
    pub(crate) fn reaches(&self, settings: &CloudApis, mount: &Mount) -> bool {
        let region = settings.region_of(mount.path()).unwrap_or_default();
        let account = &settings.aws_account_id;
        let lookup = |key: &Key| match key {
            Key::Region => Some(vec![(region.to_owned(), Truth::Yes)]),
            Key::Account => Some(vec![(account.clone(), Truth::Yes)]),
            _ => None,
        };
        // A guard such as "deny unless the account is ours" is meant to match nothing.
        let fails = |condition: &Condition| {
            (!condition.is_negated() && condition.holds(&lookup) == Truth::No)
                || (self.principals.is_empty() && condition.excludes_account(account))
        };

        mount.is_kv()
            && (self.effect == Effect::Deny || !region.is_empty())
            && self.may_name(&|own_region, own_account| {
                own_region.may_match(region) && own_account.may_match(account)
            })
            && !self.conditions.iter().any(fails)
    }

    /// Whether the statement's resources can include a secret whose region and account satisfy `fits`.
    fn may_name(&self, fits: &dyn Fn(&Text, &Text) -> bool) -> bool {
        self.excludes_resources
            || self.resources.iter().any(|resource| {
                resource.fields.as_deref().is_none_or(|[_, _, service, region, account, _]| {
                    service.may_match("secretsmanager") && fits(region, account)
                })
            })
    }

    /// Whether the statement's resources include this ARN, for every caller.
    fn names(&self, arn: &str) -> bool {
        let named = Truth::any(self.resources.iter().map(|resource| resource.matches(Some(arn), &|_| None)));
        named.negated_if(self.excludes_resources) == Truth::Yes
    }
}

fn lacks_suffix(resource: &ArnPattern) -> bool {
    matches!(resource.fields.as_deref(), Some([.., name]) if name.may_begin_with("secret:") && !name.allows_for_suffix())
}

/// Explains why a resource matches no secret of this cluster; `None`: it may match one.
fn never_matches(
    resource: &ArnPattern,
    settings: &CloudApis,
    exists: &dyn Fn(&str, &str) -> bool,
) -> Option<String> {
    let [_, partition, service, region, account, name] = resource.fields.as_deref()?;
    if !service.may_match("secretsmanager") {
        return None;
    }

    let regions = || std::iter::once(&settings.aws_region).chain(settings.aws_regions.keys());
    let mut mounts =
        regions().filter(|own| region.may_match(own)).filter_map(|own| settings.mount_of(own)).peekable();
    let has_region = mounts.peek().is_some();
    // A name such as `db-backup` looks as if it had a suffix.
    let whole_name = name.literal().and_then(|name| name.strip_prefix("secret:"));

    let mut reasons = Vec::new();
    if lacks_suffix(resource) || whole_name.is_some_and(|name| mounts.any(|mount| exists(mount, name))) {
        reasons.push(format!("{ABOUT_SUFFIX}, which is missing here: append -??????"));
    }
    if !name.may_begin_with("secret:") {
        reasons.push("the name must follow \"secret:\"".to_owned());
    }
    if !partition.may_match("aws") {
        reasons.push("the partition is aws".to_owned());
    }
    if !has_region {
        reasons.push(format!(
            "the regions are {} (aws_region at sys/config/cloud-apis sets yours)",
            regions().cloned().collect::<Vec<_>>().join(", ")
        ));
    }
    if !account.may_match(&settings.aws_account_id) {
        reasons.push(format!("the account is {}", settings.aws_account_id));
    }
    (!reasons.is_empty()).then(|| format!("does not match: {}", reasons.join("; ")))
}

/// Returns a former folder of `mount` and its present folder, if the resource matches a secret by the former
/// name and not by the present name.
fn missed_rename<'m>(
    resource: &ArnPattern,
    settings: &CloudApis,
    mount: &'m Mount,
) -> Option<(&'m String, &'m String)> {
    let [_, _, service, region, _, name] = resource.fields.as_deref()?;
    let own_region = settings.region_of(mount.path()).unwrap_or_default();
    if !service.may_match("secretsmanager") || !region.may_match(own_region) {
        return None;
    }

    // The secrets may not exist yet. So try the names that the resource spells out, any secret in the folder,
    // and a secret with the folder's own name.
    let example = resource.written.replace(['*', '?'], "x");
    let mut endings = Vec::from_iter(example.match_indices('/').map(|(slash, _)| &example[slash..]));
    endings.extend(["/x-xxxxxx", "-xxxxxx"]);

    let matches = |folder: &str, ending: &str| name.may_match(&format!("secret:{folder}{ending}"));
    mount.record.moved_folders.iter().find(|(former, present)| {
        name.may_begin_with(&format!("secret:{former}"))
            && endings.iter().any(|ending| matches(former, ending) && !matches(present, ending))
    })
}

fn without_suffix(arn: &str) -> &str {
    arn.get(..arn.len().saturating_sub(SUFFIX_CHARS + 1)).unwrap_or(arn)
}

/// Returns a hint about a statement with this effect that does not apply only because its resource lacks the
/// suffix of the secret's ARN.
pub fn suffix_hint(
    policies: &[Attached],
    asker: Asker<'_>,
    question: &Question,
    effect: Effect,
) -> Option<String> {
    let arn = question.resource.arn.as_deref()?;
    let own = policies.iter().map(|attached| (format!("the policy {}", attached.name), &*attached.document));
    let of_secret =
        question.resource.policy.iter().map(|document| ("the secret's policy".to_owned(), document));
    own.chain(of_secret).find_map(|(policy, document)| {
        let misses = |statement: &&Statement| {
            statement.effect == effect
                && statement.applies(asker, question, Some(arn)) == Truth::No
                && statement.applies(asker, question, Some(without_suffix(arn))) == Truth::Yes
        };
        let number = document.statements.iter().find(misses)?.number;
        Some(format!(
            "the suffix is missing in the Resource of statement {number} of {policy}, so it does not match: \
             {ABOUT_SUFFIX}. Append -??????"
        ))
    })
}
