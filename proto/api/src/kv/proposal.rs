//! What a proposed change does to secrets.

use std::collections::BTreeMap;

use conclave_schema::{Choice, Object, OneOf, Response};
use serde::{Deserialize, Serialize};

use crate::guarded::Destination;

/// The change of one secret, without values.
#[derive(Clone, Response)]
pub struct ProposedEdit {
    /// The secret's name below the environment's folder.
    pub secret: String,
    pub path: String,
    pub data_path: String,
    pub action: OneOf<EditAction>,
    /// The version that the change was made for, or 0 if the secret is new.
    pub base_version: u64,
    /// Whether that version is deleted, so that the change starts from no keys.
    #[api(omit_empty)]
    pub base_deleted: bool,
    /// The secret that is promoted.
    pub from: Option<String>,
    pub from_version: Option<u64>,
    /// The version to bring back or to destroy.
    pub version: Option<u64>,
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
    pub references: bool,
    /// The keys with a new value whose references are expanded for readers. Only until the change is decided.
    #[api(omit_empty)]
    pub expanded: Vec<String>,
    /// The keys with a new value that looks like a reference, but that readers get as text. Only until the change is decided.
    #[api(omit_empty)]
    pub unexpanded: Vec<String>,
    /// For the keys of a rollback that were renamed since `version`: their names in that version.
    #[api(omit_empty)]
    pub former_names: BTreeMap<String, String>,
    /// The guarded keys that get a value or another destination, with where they may be sent afterwards.
    #[api(omit_empty)]
    pub guarded: BTreeMap<String, Destination>,
    /// What the change does to the rotation of a key, for people.
    #[api(omit_empty)]
    pub rotation: String,
    /// The secrets that this secret refers to, and that can change without approval.
    pub unguarded_targets: Vec<String>,
    /// Whether the new values were compared with the old. If not, `changed` also has keys that keep their values.
    pub compared: bool,
    /// Whether the change conflicts with a later one, so that it cannot be written.
    pub stale: bool,
    /// The keys that make the change stale. Empty if the conflict concerns the whole secret.
    #[api(omit_empty)]
    pub conflicts: Vec<String>,
    #[api(omit_empty)]
    pub promoted_references: Vec<PromotedReference>,
    pub written_version: Option<u64>,
}

/// What a change does to one secret. Stored in the record of a proposal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EditAction {
    #[default]
    Patch,
    Put,
    Promote,
    Rollback,
    Delete,
    Destroy,
    /// This action and the following ones exist since storage format 9.
    Rotate,
    #[api(rename = "confirm-rotation")]
    ConfirmRotation,
    /// Renames the single key in `removed` to the single key in `added`.
    Rename,
    /// Ends the rotation of a key. Since storage format 11.
    #[api(rename = "stop-rotation")]
    StopRotation,
}

impl EditAction {
    /// Whether the action rotates the secret, or confirms or stops a rotation.
    pub fn is_of_rotation(self) -> bool {
        matches!(self, Self::Rotate | Self::ConfirmRotation | Self::StopRotation)
    }
}

#[derive(Response)]
pub struct ProposedValues {
    /// The keys to set, by the names of the secrets.
    pub values: BTreeMap<String, Object>,
}

/// The target of a reference before and after a promotion, as `PATH#KEY`.
#[derive(Clone, Response)]
pub struct PromotedReference {
    pub key: String,
    pub from: String,
    pub to: String,
}
