//! Changes of the secrets of a project's environments.

use std::collections::BTreeMap;

use conclave_proto::harm::Harm;
use conclave_schema::{Choice, Deferred, Object, OneOf, Request, Response, Value};

use super::ApprovalDetails;
use crate::kv::{EditAction, ProposedEdit};

/// The start of the warning that names the keys whose values a promotion does not replace.
pub const WARNING_LEFT_ALONE: &str = "The promotion leaves alone ";

#[derive(Default, Request)]
#[api(client)]
pub struct ChangeRequest<'a> {
    /// The environment whose secrets change. Required without `environments`.
    pub environment: String,
    /// For each secret: `secret`, `base_version`, and an `action`. `patch` and `put` take `set`, `remove`,
    /// `references` and `replace_references`; `promote` takes `keys` and `from_version`; `rollback` takes `version`, `keys` and `follow_renames`; `rename` takes `key` and `to`;
    /// `destroy` takes `version`; `delete`, `rotate` and `confirm-rotation` take nothing. With `seen_version` (0 for no secret) and that version's
    /// `seen_time`, or a promotion's `seen_from_version`, the change is refused only if one of its own keys has changed since.
    /// `patch` and `put` also take `guard`: for each key that nobody shall read, a `preset` or `hosts`, and `headers`, `allow` and `deny`.
    /// With `key`, `rotate`, `confirm-rotation` and `stop-rotation` are for one key. `rotate` then takes `at_once` after a leak, and `rotation` with `rotator`, `url`,
    /// `secret_key`, `account`, `api_url`, `admin_key`, `rotation_period` and `grace_period`.
    #[api(kind = Objects)]
    pub changes: Option<&'a Value>,
    /// For one transaction over several environments: the `environment`, `changes`, `from` and `missing_only` of each. One with
    /// `direct` is written without a request, in spite of `propose` or `emergency`.
    #[api(kind = Objects)]
    pub environments: Option<&'a Value>,
    /// The environment to promote. Without `changes`, all of it is promoted.
    pub from: String,
    /// With `true`, a promotion only adds the keys that the environment lacks. With `false`, it also replaces values.
    /// Default: it replaces only the values of the keys that `keys` names.
    pub missing_only: Option<bool>,
    /// Report the diff, and change nothing.
    #[api(default = false)]
    pub dry_run: bool,
    /// In a dry run, also return the values that promotions would write.
    pub with_values: bool,
    /// Ask for approval instead of writing.
    pub propose: Deferred<bool>,
    /// Write without approval, and raise an alert. Such a change cannot destroy versions.
    pub emergency: bool,
    /// Why the change is made. Required with `propose` and `emergency`.
    pub reason: Deferred<String>,
    /// Accept the harms of the change, as the header `X-Conclave-Force` does.
    pub force: bool,
}

/// An item of `changes`, as clients write it. The KV engine reads each field only for the actions that take it.
#[derive(Default, Request)]
#[api(client)]
pub struct EditRequest<'a> {
    pub action: OneOf<EditAction>,
    pub secret: Option<String>,
    pub base_version: Option<u64>,
    pub set: Option<&'a Object>,
    /// A [`GuardRequest`](crate::guarded::GuardRequest) for each key to guard.
    pub guard: Option<&'a Object>,
    pub remove: Vec<String>,
    pub references: Option<bool>,
    pub replace_references: Option<bool>,
    pub keys: Vec<String>,
    pub from_version: Option<u64>,
    pub version: Option<u64>,
    pub key: String,
    pub to: String,
    pub at_once: Option<bool>,
    /// [`KeyRotationSettings`](crate::rotation::KeyRotationSettings).
    pub rotation: Option<&'a Object>,
}

#[derive(Response)]
pub struct ChangeResult {
    /// `preview`, `unchanged`, `proposed` or `written`.
    pub outcome: OneOf<ChangeOutcome>,
    pub needs_approval: bool,
    pub changes: Vec<ChangeRow>,
    /// The result for each item of the request's `environments`.
    #[api(omit_empty)]
    pub environments: Vec<EnvironmentChange>,
    /// In a dry run, the keys that have changed since the version that the author saw. If there is any, a write is refused.
    #[api(omit_empty)]
    pub overtaken: Vec<KeyChange>,
    /// In a dry run, the changes that a rollback discards, the newest first.
    #[api(omit_empty)]
    pub discarded: Vec<KeyChange>,
    /// In a dry run, why a write would be refused, apart from harms and overtaken keys.
    #[api(omit_empty)]
    pub refusals: Vec<String>,
    /// With `with_values`: the promoted keys and values, by the paths of the secrets that get them.
    #[api(omit_empty)]
    pub values: BTreeMap<String, Object>,
    /// The other secrets and the shares that are updated to follow a renamed key.
    #[api(omit_empty)]
    pub updated: Vec<String>,
    #[api(flatten)]
    pub effects: DryRunEffects,
    /// The texts of `harms`.
    #[api(omit_empty)]
    pub lockouts: Vec<String>,
    /// The request for approval. Null unless the change was proposed, or written in an emergency. With `environments`, each has its own.
    pub request: Option<ApprovalDetails>,
}

/// One environment's part of a change.
#[derive(Response)]
pub struct EnvironmentChange {
    pub environment: String,
    pub outcome: OneOf<ChangeOutcome>,
    pub needs_approval: bool,
    pub changes: Vec<ChangeRow>,
    pub request: Option<ApprovalDetails>,
}

/// A past change of one key.
#[derive(Response)]
pub struct KeyChange {
    /// The secret's path, with its mount.
    pub path: String,
    pub key: String,
    /// The version that changed the key. Null, like `time` and `by`, if it is not known.
    pub version: Option<u64>,
    pub time: Option<String>,
    pub by: Option<String>,
    /// The secret's current version, or 0 if it is deleted. A change with this `seen_version` replaces the key's value on purpose.
    pub current_version: u64,
}

/// What the dry run of any change of secrets, objects or projects adds to its response.
#[derive(Default, Response)]
pub struct DryRunEffects {
    /// In a dry run, the harms of the change. If there is any, a write needs `force`.
    #[api(omit_empty)]
    pub harms: Vec<ChangeHarm>,
    /// In a dry run by a caller who may read the secrets, what their readers would get.
    #[api(omit_empty)]
    pub readings: Vec<PlannedReading>,
}

#[derive(Response)]
pub struct ChangeHarm {
    /// Such as `lockout`, `lost-keys` or `wider-audience`.
    pub kind: String,
    pub text: String,
}

impl From<Harm> for ChangeHarm {
    fn from(harm: Harm) -> Self {
        Self { kind: harm.kind.name().to_owned(), text: harm.text }
    }
}

/// What the readers of one secret would get after a change, without the values.
#[derive(Response)]
pub struct PlannedReading {
    pub path: String,
    /// Whether the secret can be read at all.
    pub readable: bool,
    /// All keys, with the inherited ones.
    pub keys: Vec<String>,
    /// The keys whose references are expanded. Every other key has the text that is stored.
    pub expanded: Vec<String>,
    /// The keys whose value is empty.
    pub empty: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ChangeOutcome {
    /// The request was a dry run.
    Preview,
    Unchanged,
    /// The change waits for approval.
    Proposed,
    Written,
}

/// One secret's part of a change, with the warnings about it.
#[derive(Clone, Response)]
pub struct ChangeRow {
    #[api(flatten)]
    pub edit: ProposedEdit,
    pub warnings: Vec<String>,
}
