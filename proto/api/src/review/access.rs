//! Who may reach a path, what somebody may reach, and how a policy would change that.

use conclave_schema::{Deferred, Request, Response};

use crate::policy::{ExplainedRule, PrincipalName};

/// A rule or statement of a policy. Only `policy` is set if the caller may not read that policy.
#[derive(Clone, Default, PartialEq, Eq, Response)]
pub struct CitedRule {
    pub policy: String,
    /// The rule's path as it is written, or the resources of a statement.
    #[api(omit_empty)]
    pub path: Option<String>,
    /// For a statement in IAM's language: its number in the policy.
    #[api(omit_empty)]
    pub statement: Option<usize>,
    #[api(omit_empty)]
    pub line: Option<u32>,
    #[api(omit_empty)]
    pub capabilities: Option<Vec<String>>,
    #[api(omit_empty)]
    pub comment: Option<String>,
}

impl CitedRule {
    pub fn only_policy(name: &str) -> Self {
        Self { policy: name.to_owned(), ..Self::default() }
    }
}

impl From<ExplainedRule> for CitedRule {
    fn from(rule: ExplainedRule) -> Self {
        let ExplainedRule { policy, path, statement, line, capabilities, comment } = rule;
        Self { policy, path: Some(path), statement, line, capabilities: Some(capabilities), comment }
    }
}

#[derive(Response)]
pub struct PathAccess {
    pub principals: Vec<PrincipalAccess>,
    #[api(flatten)]
    pub page: PagePosition,
}

/// The members of a response that say how to get its next page.
#[derive(Default, Response)]
pub struct PagePosition {
    /// The number of rows on all pages.
    pub total: u64,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

#[derive(Response)]
pub struct PrincipalAccess {
    #[api(flatten)]
    pub principal: PrincipalName,
    #[api(flatten)]
    pub verdict: AccessVerdict,
}

/// What one principal may do at a path, and which rules decide that.
#[derive(Clone, Response)]
pub struct AccessVerdict {
    /// What the principal may do, such as `read`.
    pub may: Vec<String>,
    /// What is allowed only for some of the people who log in with the role, or are in the group.
    pub may_if_template_fits: Vec<String>,
    /// Whether a rule denies at least one operation.
    pub denied: bool,
    /// Whether some operations in `may` are allowed only under conditions.
    pub conditions: bool,
    pub rules: Vec<CitedRule>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct ReachRequest {
    /// The user, role, group or entity. The query's `path` limits `secrets` to a folder.
    pub path: Deferred<String>,
    /// Also list the secrets that this user, role, group or entity can read.
    #[api(default = false)]
    pub secrets: bool,
}

#[derive(Response)]
pub struct ReachReport {
    pub principals: Vec<PrincipalReach>,
    #[api(flatten)]
    pub readable: Option<ReadableSecrets>,
}

#[derive(Default, Response)]
pub struct ReadableSecrets {
    pub secrets: Vec<String>,
    #[api(flatten)]
    pub page: PagePosition,
    /// The readable secrets outside KV.
    pub other_secrets: Vec<SharedSecret>,
}

/// A secret outside KV that is the same for all its readers.
#[derive(Response)]
pub struct SharedSecret {
    pub path: String,
    #[api(rename = "type")]
    pub kind: String,
    /// How to rotate the secret.
    pub advice: Option<String>,
}

#[derive(Response)]
pub struct PrincipalReach {
    #[api(flatten)]
    pub principal: PrincipalName,
    pub disabled: bool,
    pub policies: Vec<String>,
    /// The principal's groups. Absent if the caller may not list groups.
    #[api(omit_empty)]
    pub groups: Option<Vec<String>>,
    pub paths: Vec<ReachedPath>,
    /// Rules whose paths depend on who logs in with the role, or is in the group.
    pub templates: Vec<CitedRule>,
}

#[derive(Response)]
pub struct ReachedPath {
    /// The path of the rules. Null if the caller may read none of the policies that have them.
    pub path: Option<String>,
    pub capabilities: Vec<String>,
    /// Whether the capabilities hold only under conditions.
    pub conditions: bool,
    pub rules: Vec<CitedRule>,
}

#[derive(Request)]
#[api(client)]
pub struct PolicyDryRunRequest {
    /// The rules that the policy would have.
    #[api(required)]
    pub policy: String,
}

#[derive(Response)]
pub struct PolicyDryRun {
    /// The principals whose rights would change.
    pub principals: Vec<PrincipalChanges>,
    #[api(flatten)]
    pub page: PagePosition,
    /// How many principals have the policy.
    pub holders: u64,
}

#[derive(Response)]
pub struct PrincipalChanges {
    #[api(flatten)]
    pub principal: PrincipalName,
    pub changes: Vec<RightsChange>,
}

/// How a principal's rights at one path would change.
#[derive(Clone, Default, Response)]
pub struct RightsChange {
    pub path: String,
    /// The parts of `path` at which the rights would change in another way.
    pub except: Vec<String>,
    pub gains: Vec<String>,
    pub loses: Vec<String>,
    pub conditions_change: bool,
}

/// Where access differs from what Vault, OpenBao or an earlier release gave, or from what a token's policies suggest.
#[derive(Default, Response)]
pub struct AccessDifferences {
    /// Who is refused paths because a deny holds that a more specific rule used to lift. At most 1,000 lines.
    pub lost_access: Vec<String>,
    /// The created tokens that have their entity's policies beside their own. At most 1,000 lines.
    pub wider_tokens: Vec<String>,
    /// The number of lines that were left out of both lists.
    pub more: u64,
    /// The number of tokens that the upgrade has revoked, because their user or role was gone.
    pub revoked_tokens: u64,
}
