//! A secret as the resource of statements in IAM's language: its ARN, its tags and its own policy.

use conclave_access::policy::Scope;
use conclave_access::policy::iam::{Attachment, Document, Question, Resource};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Mount, Operation};

use super::actions::SecretRequest;
use crate::v2::Meta;
use crate::v2::details::name_of;

/// The ARN suffix of a secret that does not exist yet. Only wildcards match it.
const NO_SUFFIX: &str = "??????";

pub(crate) fn has_policy(meta: Option<&Meta>) -> bool {
    meta.is_some_and(|meta| !meta.resource_policy.is_empty())
}

/// Returns a scope that costs nothing to build. It suffices if neither the secret nor the caller has
/// statements.
pub(crate) fn brief_scope(meta: Option<&Meta>) -> Scope {
    Scope::from_resource_policy(meta.map_or("", |meta| &meta.resource_policy))
}

/// Returns the resource for an action in this mount that concerns no secret.
pub(super) fn for_mount(settings: &CloudApis, mount: &Mount) -> Resource {
    let region = settings.region_of(mount.path()).unwrap_or_default();
    Resource { region: region.to_owned(), account: settings.aws_account_id.clone(), ..Resource::default() }
}

/// Builds the question for a request, including its resource. `meta` is the secret's metadata as it is
/// stored.
pub(crate) fn question(
    settings: &CloudApis,
    mount: &Mount,
    request: &SecretRequest<'_>,
    meta: Option<&Meta>,
) -> Question {
    let details = meta.and_then(|meta| meta.details().ok());
    let secret = meta.zip(details.as_ref());
    let mut question = request.question(secret);
    let mut resource = for_mount(settings, mount);

    if request.is_about_one_secret() {
        let suffix = secret.map(|(meta, details)| meta.arn_suffix(details));
        let suffix = suffix.as_deref().unwrap_or(NO_SUFFIX);
        let name = name_of(request.name);
        let Resource { region, account, .. } = &resource;
        resource.arn = Some(format!("arn:aws:secretsmanager:{region}:{account}:secret:{name}-{suffix}"));
        resource.tags = meta.map(|meta| meta.custom_metadata.clone()).unwrap_or_default();
        resource.bindings = meta.map(|meta| meta.principal_bindings.clone()).unwrap_or_default();

        let policy_text = meta.map(|meta| &meta.resource_policy).filter(|text| !text.is_empty());
        resource.policy = policy_text.and_then(|text| Document::parse(text, Attachment::Secret).ok());
        let has_malformed_policy = policy_text.is_some() && resource.policy.is_none();
        let has_malformed_details = meta.is_some() && details.is_none();
        resource.is_unreadable = has_malformed_policy || has_malformed_details;

        // If an ACL rule denies the caller a secret's `data/`, the caller must not reach or change the values through
        // another folder of the API.
        if request.folder.is_some_and(|folder| request.operation != Operation::Read || folder == "subkeys") {
            question.related_paths.push(format!("{}data/{}", mount.path(), request.name));
        }
    }
    Question { resource, ..question }
}
