//! The actions of AWS that do what a request does, and the facts that conditions can ask of it.
//!
//! Requests at Vault's, Google's and Azure's APIs are judged by their operation and folder, so that a denial holds at all of them.

use conclave_access::policy::iam::{Action as A, Actions, Facts, Parameter as P, Question};
use conclave_kernel::fields;
use conclave_kernel::operation::Operation::{self, Delete, List, Patch, Read, Scan, Write};
use serde_json::{Map, Value};

use crate::v2::Meta;
use crate::v2::details::{CURRENT, Details, name_of};

/// The folders of KV v2 that are about no secret.
const NO_SECRET: [&str; 2] = ["config", "rotators"];
const TAGGING: Actions = Actions::of(&[A::TagResource, A::UntagResource]);

/// A request about a secret, or about a folder of them.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) operation: Operation,
    pub(crate) creates: bool,
    /// Of KV v2; `None`: the mount has no versions.
    pub(crate) folder: Option<&'a str>,
    pub(crate) name: &'a str,
    /// `None`: it is judged as Vault's request.
    pub(crate) action: Option<A>,
    /// Vault's parameters, or AWS's members; `None`: they may be any.
    pub(crate) fields: Option<&'a Map<String, Value>>,
}

impl Asked<'_> {
    /// Whether statements can have a say.
    pub(crate) fn is_for_statements(&self) -> bool {
        self.folder.is_none_or(|folder| !NO_SECRET.contains(&folder))
    }

    pub(crate) fn is_about_one_secret(&self) -> bool {
        !self.name.is_empty() && !matches!(self.operation, List | Scan)
    }

    /// The question without its resource.
    pub(super) fn question(&self, secret: Option<(&Meta, &Details)>) -> Question {
        let mut question = match self.action {
            Some(action) => self.of_aws(action),
            None => self.of_vault(),
        };
        if question.needs.has(A::CreateSecret) {
            question.facts.set(P::Name, Some(vec![name_of(self.name).to_owned()]));
        }
        if question.needs.has(A::GetSecretValue) {
            self.add_version(&mut question.facts, secret);
        }
        question
    }

    fn of_vault(&self) -> Question {
        const DELETION: &[P] = &[P::ForceDeleteWithoutRecovery, P::RecoveryWindowInDays];
        const ROTATION: &[P] = &[P::RotationLambdaArn, P::RotateImmediately];
        let (needs, unknown): (&[A], &[P]) = match (self.folder, self.operation) {
            (_, List | Scan) => (&[A::ListSecrets], &[]),
            (None | Some("data" | "subkeys"), Read) | (Some("consumers"), Write) => {
                (&[A::GetSecretValue], &[])
            }
            (None | Some("data"), Write) if self.creates => (&[A::CreateSecret], &[]),
            (None | Some("data"), Write | Patch) => (&[A::PutSecretValue], &[]),
            // These can be undone.
            (Some("data"), Delete) | (Some("delete"), Write) => {
                (&[A::DeleteSecret], &[P::RecoveryWindowInDays])
            }
            (None | Some("metadata"), Delete) | (Some("destroy"), Write) => (&[A::DeleteSecret], DELETION),
            (Some("undelete"), Write) => (&[A::RestoreSecret], &[]),
            (Some("metadata" | "rotation"), Read) => (&[A::DescribeSecret], &[]),
            (Some("metadata"), Write | Patch) => return self.of_metadata(),
            (Some("rotate" | "confirm-rotation" | "rotation"), Write) => (&[A::RotateSecret], ROTATION),
            (Some("rotation"), Delete) => (&[A::CancelRotateSecret], &[]),
            (Some("random-password"), Read) => (&[A::GetRandomPassword], &[]),
            // An import replaces everything. So may whatever is added to the engine and not named here.
            _ => {
                return Question {
                    denied_with: Actions::ALL,
                    facts: Facts::unknown(),
                    ..Question::default()
                };
            }
        };
        let denied_with = match (self.folder, self.operation) {
            // It has values sent to a URL, and replaced.
            (Some("rotation"), Write) => Actions::of(&[A::GetSecretValue, A::PutSecretValue]),
            (Some("metadata"), Read) => Actions::of(&[A::ListSecretVersionIds]),
            _ => Actions::NONE,
        };
        let mut facts = Facts::default();
        unknown.iter().for_each(|parameter| facts.set(*parameter, None));
        Question { needs: Actions::of(needs), denied_with, facts, ..Question::default() }
    }

    fn of_metadata(&self) -> Question {
        const TAGS: &str = "custom_metadata";
        let has = |is_meant: &dyn Fn(&str) -> bool| {
            self.fields.is_none_or(|fields| fields.keys().any(|name| is_meant(name)))
        };
        let (has_tags, mut question) = (has(&|name| name == TAGS), Question::default());
        question.needs = match (self.creates, has_tags) {
            (true, true) => Actions::of(&[A::CreateSecret, A::TagResource]),
            (true, false) => Actions::of(&[A::CreateSecret]),
            (false, true) if has(&|name| name != TAGS && name != "metadata_cas") => {
                TAGGING.with(Actions::of(&[A::UpdateSecret]))
            }
            (false, true) => TAGGING,
            (false, false) => Actions::of(&[A::UpdateSecret]),
        };
        if has_tags {
            question.facts.has_unknown_tags = true;
            question.facts.set(P::TagKeys, None);
        }
        question.denied_with = match self.fields {
            _ if self.creates => Actions::NONE,
            Some(_) if has(&|name| matches!(name, "max_versions" | "delete_version_after")) => {
                question.facts.set(P::ForceDeleteWithoutRecovery, None);
                question.facts.set(P::RecoveryWindowInDays, None);
                Actions::of(&[A::DeleteSecret])
            }
            _ => Actions::NONE,
        };
        question
    }

    fn of_aws(&self, action: A) -> Question {
        let needs_sudo = matches!(action, A::PutResourcePolicy | A::DeleteResourcePolicy);
        let mut question = Question { needs: Actions::of(&[action]), needs_sudo, ..Question::default() };
        let Some(members) = self.fields else { return Question { facts: Facts::unknown(), ..question } };
        let member = |name: &str| members.get(name).filter(|value| !value.is_null());
        let items = |name| member(name).and_then(Value::as_array).into_iter().flatten();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let facts = &mut question.facts;
        // Only the members that the action has: another one would meet a condition and do nothing.
        for (name, parameter) in parameters_of(action) {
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
        for (is_needed, further) in
            [(!facts.tags.is_empty(), A::TagResource), (replicates, A::ReplicateSecretToRegions)]
        {
            if is_needed {
                question.needs = question.needs.with(Actions::of(&[further]));
            }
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

    /// The ID and the labels of the version that is read, however the request names it.
    fn add_version(&self, facts: &mut Facts, secret: Option<(&Meta, &Details)>) {
        let (Some(fields), Some((meta, details))) = (self.fields, secret) else {
            // Where there is no version, the answer is to be that of a missing secret.
            let stages = self.fields.map(|_| vec![CURRENT.to_owned()]);
            facts.set(P::VersionId, stages.as_ref().map(|_| Vec::new()));
            return facts.set(P::VersionStage, stages);
        };
        let number =
            match (self.action, fields.get("VersionId"), fields.get("VersionStage"), fields.get("version")) {
                (Some(_), Some(id), ..) => id.as_str().and_then(|id| meta.number_of_id(details, id)),
                (Some(_), None, Some(label), _) => {
                    label.as_str().and_then(|label| meta.number_of_label(details, label))
                }
                (None, _, _, Some(number)) => fields::integer_of(number).map(|number| {
                    u64::try_from(number).ok().filter(|number| *number > 0).unwrap_or(meta.current())
                }),
                _ => Some(meta.current()),
            };
        let labels_of = |number| {
            let labels = meta.stages(details).filter(|(_, labelled)| *labelled == number);
            labels.map(|(label, _)| label.to_owned()).collect()
        };
        let asked =
            || Some(vec![fields.get("VersionStage")?.as_str()?.to_owned()]).filter(|_| self.action.is_some());
        facts.set(P::VersionId, number.map(|number| Vec::from_iter(meta.id_of(details, number))));
        facts.set(P::VersionStage, number.map(labels_of).or_else(asked));
    }
}

/// The members of an action that are condition keys with one value.
fn parameters_of(action: A) -> &'static [(&'static str, P)] {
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
