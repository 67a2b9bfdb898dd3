//! Maps a request to the AWS actions that do the same, and to the facts that conditions can test.
//!
//! Requests to Vault's, Google's and Azure's APIs are judged by their operation and folder, so that a denial
//! holds in all of them.
//!
//! A denial covers each way to its effect. One of `PutSecretValue` covers `UpdateSecret` with a value, one of
//! `DeleteSecret` covers `max_versions` and `delete_version_after`, and one of `ListSecretVersionIds` covers
//! reads of `metadata/`.

use conclave_access::policy::NO_PARAMETERS;
use conclave_access::policy::iam::{Action as A, Actions, Facts, Parameter as P, Question};
use conclave_kernel::Operation::{self, Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::cloud_apis::{Api, CloudOperation};
use conclave_kernel::fields;
use serde_json::{Map, Value};

use crate::v2::Meta;
use crate::v2::details::{CURRENT, Details, VersionName, name_of};

/// The folders of KV v2 that do not concern a secret.
const NO_SECRET: [&str; 2] = ["config", "rotators"];
const TAGGING: Actions = Actions::of(&[A::TagResource, A::UntagResource]);

/// A request about a secret, or about a folder of them.
#[derive(Clone, Copy)]
pub(crate) struct SecretRequest<'a> {
    pub(crate) operation: Operation,
    pub(crate) creates: bool,
    /// The folder of KV v2, such as `data`, or `None` if the mount has no versions.
    pub(crate) folder: Option<&'a str>,
    pub(crate) name: &'a str,
    /// The cloud's operation, or `None` for a request to Vault's API.
    pub(crate) cloud: Option<CloudOperation>,
    /// The request's fields, named as its API names them. `None` if they are unknown.
    pub(crate) fields: Option<&'a Map<String, Value>>,
}

impl SecretRequest<'_> {
    /// Whether statements can apply to this request.
    fn is_for_statements(&self) -> bool {
        self.folder.is_none_or(|folder| !NO_SECRET.contains(&folder))
    }

    pub(crate) fn is_about_one_secret(&self) -> bool {
        self.is_for_statements() && !self.name.is_empty() && !matches!(self.operation, List | Scan)
    }

    /// Describes the request as a `Question`, the input for evaluating IAM statements. The resource is not filled in.
    pub(super) fn question(&self, secret: Option<(&Meta, &Details)>) -> Question {
        let mut question = match self.cloud.and_then(A::from_operation) {
            _ if !self.is_for_statements() => Question::default(),
            Some(action) => self.aws_question(action),
            None => self.vault_question(),
        };

        if question.needs.has(A::CreateSecret) {
            question.facts.set(P::Name, Some(vec![name_of(self.name).to_owned()]));
        }
        if question.needs.has(A::GetSecretValue) {
            self.add_version(&mut question.facts, secret);
        }
        question
    }

    /// Maps a request that is not itself an AWS action to actions, by its folder and operation.
    fn vault_question(&self) -> Question {
        const DELETION: &[P] = &[P::ForceDeleteWithoutRecovery, P::RecoveryWindowInDays];
        const ROTATION: &[P] = &[P::RotationLambdaArn, P::RotateImmediately];

        // `unknown` has the condition keys for which this request has no definite value.
        let (needs, unknown): (&[A], &[P]) = match (self.folder, self.operation) {
            (_, List | Scan) => (&[A::ListSecrets], &[]),
            (None | Some("data" | "subkeys"), Read) | (Some("consumers" | "use"), Write) => {
                (&[A::GetSecretValue], &[])
            }
            (None | Some("data"), Write) if self.creates => (&[A::CreateSecret], &[]),
            (None | Some("data"), Write | Patch) => (&[A::PutSecretValue], &[]),
            // These deletions can be undone, so they do not count as forced.
            (Some("data"), Delete) | (Some("delete"), Write) => {
                (&[A::DeleteSecret], &[P::RecoveryWindowInDays])
            }
            (None | Some("metadata"), Delete) | (Some("destroy"), Write) => (&[A::DeleteSecret], DELETION),
            (Some("undelete"), Write) => (&[A::RestoreSecret], &[]),
            (Some("metadata" | "rotation"), Read) => (&[A::DescribeSecret], &[]),
            (Some("metadata"), Write | Patch) => return self.metadata_question(),
            (Some("rotate" | "confirm-rotation" | "rotation"), Write) => (&[A::RotateSecret], ROTATION),
            (Some("rotation"), Delete) => (&[A::CancelRotateSecret], &[]),
            (Some("random-password"), Read) => (&[A::GetRandomPassword], &[]),
            // An import replaces everything, so a denial of any action applies. The same holds for any endpoint that is
            // added to the engine and not named here.
            _ => {
                return Question {
                    denied_with: Actions::ALL,
                    facts: Facts::unknown(),
                    ..Question::default()
                };
            }
        };

        let denied_with = match (self.folder, self.operation) {
            // A rotation sends the values to a URL, and replaces them.
            (Some("rotation"), Write) => Actions::of(&[A::GetSecretValue, A::PutSecretValue]),
            (Some("metadata"), Read) => Actions::of(&[A::ListSecretVersionIds]),
            _ => Actions::NONE,
        };

        let mut facts = Facts::default();
        for &parameter in unknown {
            facts.set(parameter, None);
        }
        Question { needs: Actions::of(needs), denied_with, facts, ..Question::default() }
    }

    /// Maps a write of `metadata/` to actions, by the fields that it sets.
    fn metadata_question(&self) -> Question {
        const TAGS: &str = "custom_metadata";

        // Only the fields of Vault's API are understood here. Any other request may set any field.
        let parameters = if self.cloud.is_none() { self.fields } else { None };
        let may_set = |is_wanted: &dyn Fn(&str) -> bool| {
            parameters.is_none_or(|fields| fields.keys().any(|name| is_wanted(name)))
        };
        let has_tags = match (self.cloud, self.fields) {
            (Some(CloudOperation { api: Api::Google, name: "CreateSecret" }), Some(secret)) => secret
                .get("labels")
                .is_some_and(|labels| labels.as_object().is_none_or(|labels| !labels.is_empty())),
            _ => may_set(&|name| name == TAGS),
        };

        // A cloud's `CreateSecret` never changes an existing secret. It counts as a creation even if the secret exists,
        // so that a caller who may only create secrets is told that it exists.
        let creates = self.creates || self.cloud.is_some_and(|cloud| cloud.name == "CreateSecret");
        let needs = match (creates, has_tags) {
            (true, true) => Actions::of(&[A::CreateSecret, A::TagResource]),
            (true, false) => Actions::of(&[A::CreateSecret]),
            (false, true) if may_set(&|name| name != TAGS && name != "metadata_cas") => {
                TAGGING.with(Actions::of(&[A::UpdateSecret]))
            }
            (false, true) => TAGGING,
            (false, false) => Actions::of(&[A::UpdateSecret]),
        };

        let mut question = Question { needs, ..Question::default() };
        if has_tags {
            question.facts.has_unknown_tags = true;
            question.facts.set(P::TagKeys, None);
        }

        // Settings that limit the versions can delete data, so a denial of deletion applies.
        question.denied_with = match parameters {
            _ if creates => Actions::NONE,
            Some(_) if may_set(&|name| matches!(name, "max_versions" | "delete_version_after")) => {
                question.facts.set(P::ForceDeleteWithoutRecovery, None);
                question.facts.set(P::RecoveryWindowInDays, None);
                Actions::of(&[A::DeleteSecret])
            }
            _ => Actions::NONE,
        };
        question
    }

    /// Builds the question for an action of AWS's own API, from the members of its request.
    fn aws_question(&self, action: A) -> Question {
        let needs_sudo = matches!(action, A::PutResourcePolicy | A::DeleteResourcePolicy);
        let mut question = Question { needs: Actions::of(&[action]), needs_sudo, ..Question::default() };
        let Some(members) = self.fields else { return Question { facts: Facts::unknown(), ..question } };

        let member = |name: &str| members.get(name).filter(|value| !value.is_null());
        let items = |name| member(name).and_then(Value::as_array).into_iter().flatten();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let facts = &mut question.facts;

        // Only the action's own members count. Any other member could meet a condition without having an
        // effect.
        for (name, parameter) in condition_members(action) {
            facts.set(*parameter, Some(Vec::from_iter(member(name).map(text))));
        }
        if matches!(action, A::CreateSecret | A::TagResource) {
            let value = |tag: &Value| tag["Value"].as_str().unwrap_or_default().to_owned();
            facts.tags = items("Tags").map(|tag| (text(&tag["Key"]), value(tag))).collect();
            facts.set(P::TagKeys, Some(facts.tags.iter().map(|(key, _)| key.clone()).collect()));
        } else if action == A::UntagResource {
            facts.set(P::TagKeys, Some(items("TagKeys").map(text).collect()));
        }

        let mut replicates = false;
        if matches!(action, A::CreateSecret | A::ReplicateSecretToRegions) {
            let regions: Vec<_> =
                items("AddReplicaRegions").map(|replica| text(&replica["Region"])).collect();
            replicates = !regions.is_empty();
            facts.set(P::AddReplicaRegions, Some(regions));
        }

        // Tags and replicas need further actions.
        if !facts.tags.is_empty() {
            question.needs = question.needs.with(Actions::of(&[A::TagResource]));
        }
        if replicates {
            question.needs = question.needs.with(Actions::of(&[A::ReplicateSecretToRegions]));
        }

        question.denied_with = match action {
            A::UpdateSecret if member("SecretString").or(member("SecretBinary")).is_some() => {
                Actions::of(&[A::PutSecretValue])
            }
            A::GetSecretValue if member("batch").is_some() => Actions::of(&[A::BatchGetSecretValue]),
            _ => Actions::NONE,
        };
        question
    }

    /// Adds the ID and the labels of the version that is read, however the request names that version.
    fn add_version(&self, facts: &mut Facts, secret: Option<(&Meta, &Details)>) {
        let (Some(fields), Some((meta, details))) = (self.fields, secret) else {
            // If there is no such secret, the facts are those of a read of the current version. So the caller gets the
            // usual response for a missing secret.
            let stages = self.fields.map(|_| vec![CURRENT.to_owned()]);
            facts.set(P::VersionId, stages.as_ref().map(|_| Vec::new()));
            return facts.set(P::VersionStage, stages);
        };

        let name = version_name(self.cloud, fields);
        let number = name.and_then(|name| meta.resolve(details, name));
        let labels_of = |number| {
            let labels = meta.stages(details).filter(|(_, labelled)| *labelled == number);
            labels.map(|(label, _)| label.to_owned()).collect()
        };
        let requested_label =
            || if let Some(VersionName::Label(label)) = name { Some(vec![label.to_owned()]) } else { None };
        facts.set(P::VersionId, number.map(|number| Vec::from_iter(meta.version_id(details, number))));
        facts.set(P::VersionStage, number.map(labels_of).or_else(requested_label));
    }
}

/// Returns the parameters of the Vault request that does the same as a cloud's operation, for the conditions of ACL
/// rules. Only a plain read has an exact equivalent. Other operations give `None`: their parameters have other names
/// than Vault's, and would slip past the conditions.
pub fn vault_parameters(
    cloud: CloudOperation,
    operation: Operation,
    fields: &Map<String, Value>,
) -> Option<&'static Map<String, Value>> {
    (operation == Read && version_name(Some(cloud), fields) == Some(VersionName::Current))
        .then(|| &*NO_PARAMETERS)
}

/// Returns how a request names its version, or `None` if its fields are malformed.
fn version_name(cloud: Option<CloudOperation>, fields: &Map<String, Value>) -> Option<VersionName<'_>> {
    Some(match (cloud.map(|cloud| cloud.api), fields.get("version")) {
        (Some(Api::Aws), _) => match (fields.get("VersionId"), fields.get("VersionStage")) {
            (Some(id), _) => VersionName::Id(id.as_str()?),
            (None, Some(label)) if label != CURRENT => VersionName::Label(label.as_str()?),
            (None, _) => VersionName::Current,
        },
        (_, None) => VersionName::Current,
        (Some(Api::Google), Some(name)) => VersionName::from_google(name.as_str()?),
        (Some(Api::Azure), Some(id)) => VersionName::HexId(id.as_str()?),
        (None | Some(Api::Import), Some(number)) => match u64::try_from(fields::integer_of(number)?) {
            Ok(number @ 1..) => VersionName::Number(number),
            _ => VersionName::Current,
        },
    })
}

/// Returns the members of an action that are condition keys with a single value.
fn condition_members(action: A) -> &'static [(&'static str, P)] {
    const OVERWRITE: (&str, P) = ("ForceOverwriteReplicaSecret", P::ForceOverwriteReplicaSecret);
    match action {
        A::CreateSecret => &[("Description", P::Description), OVERWRITE],
        A::UpdateSecret => &[("Description", P::Description)],
        A::UpdateSecretVersionStage => &[("VersionStage", P::VersionStage)],
        A::PutResourcePolicy => &[("BlockPublicPolicy", P::BlockPublicPolicy)],
        A::ReplicateSecretToRegions => &[OVERWRITE],
        A::RotateSecret => {
            &[("RotationLambdaARN", P::RotationLambdaArn), ("RotateImmediately", P::RotateImmediately)]
        }
        A::DeleteSecret => &[
            ("ForceDeleteWithoutRecovery", P::ForceDeleteWithoutRecovery),
            ("RecoveryWindowInDays", P::RecoveryWindowInDays),
        ],
        _ => &[],
    }
}
