//! A request in IAM's terms: its actions, its resource, and the facts that conditions can ask for.

use std::collections::BTreeMap;

use conclave_kernel::time::time_text;

use super::action::Actions;
use super::binding::Bindings;
use super::document::Document;
use super::key::{Key, Parameter, Values};
use super::principal::Profile;
use super::truth::Truth;

/// Who asks, and when, in Unix milliseconds.
pub type Asker<'a> = (&'a Profile, u64);

#[derive(Clone, Default)]
pub struct Question {
    /// The actions that statements must all allow, unless the ACL allows the request. Empty: only the ACL can
    /// allow it.
    pub needs: Actions,
    /// Further actions whose effects overlap with the request's. A denial of one of them denies the request.
    pub denied_with: Actions,
    /// Whether the ACL allows the request only with `sudo`.
    pub needs_sudo: bool,
    /// Further API paths that concern the request. If a rule denies one of them, statements cannot allow the
    /// request.
    pub related_paths: Vec<String>,
    pub resource: Resource,
    pub facts: Facts,
}

#[derive(Clone, Default)]
pub struct Resource {
    /// The resource's ARN, or `None` if the action is about no resource.
    pub arn: Option<String>,
    /// The region of the secret's mount. Empty: the mount has none, and then no statement allows anything
    /// there.
    pub region: String,
    pub account: String,
    pub tags: BTreeMap<String, String>,
    /// The ARN of the secret's rotator. Empty: it has none. `None`: it was not looked up.
    pub rotator_arn: Option<String>,
    pub policy: Option<Document>,
    pub bindings: Bindings,
    /// Whether the secret's policy, or another fact that statements need, cannot be read. If so, everything is denied.
    pub is_unreadable: bool,
}

/// The fields of a request that conditions can ask for. By default it has none.
#[derive(Clone, Default)]
pub struct Facts {
    /// Whether parameters that were not set count as unknown, rather than as absent.
    unset_is_unknown: bool,
    parameters: Vec<(Parameter, Option<Vec<String>>)>,
    pub tags: Vec<(String, String)>,
    pub has_unknown_tags: bool,
}

impl Facts {
    pub fn unknown() -> Self {
        Self { unset_is_unknown: true, has_unknown_tags: true, ..Self::default() }
    }

    /// Sets the values of a parameter; `None`: they are not known.
    pub fn set(&mut self, parameter: Parameter, values: Option<Vec<String>>) {
        self.parameters.retain(|(other, _)| *other != parameter);
        self.parameters.push((parameter, values));
    }
}

impl Question {
    /// Returns the values of a condition key for this request and caller; `None`: they are not known.
    pub(super) fn values(&self, (profile, now_ms): Asker<'_>, key: &Key) -> Values {
        let Self { resource, facts, .. } = self;
        let entity = || profile.entity.as_ref().map(Option::as_deref);

        let texts = match key {
            Key::PrincipalArn => {
                let mut arns = Vec::new();
                for account in profile.former_accounts.iter().chain([&resource.account]) {
                    let names = profile.names.as_ref()?.iter();
                    arns.extend(
                        names.map(|(name, is_own)| (format!("arn:aws:iam::{account}:{name}"), *is_own)),
                    );
                }
                return Some(arns);
            }
            Key::Account => vec![resource.account.clone()],
            Key::UserName if profile.user_names.is_some() => return profile.user_names.clone(),
            Key::UserName => Vec::from_iter(entity()?.map(|entity| entity.name.clone())),
            Key::UserId => Vec::from_iter(entity()?.map(|entity| entity.id.clone())),
            Key::PrincipalTag(name) => tag_value(name, entity()?.iter().flat_map(|entity| &entity.metadata))?,
            Key::SourceIp => vec![profile.origin.address?.to_canonical().to_string()],
            Key::SecureTransport => vec![profile.origin.is_tls?.to_string()],
            Key::CurrentTime => vec![time_text(now_ms)],
            Key::EpochTime => vec![(now_ms / 1_000).to_string()],
            Key::Region => vec![resource.region.clone()],
            Key::SecretId => Vec::from_iter(resource.arn.clone()),
            Key::RotatorArn => {
                Vec::from_iter(Some(resource.rotator_arn.clone()?).filter(|arn| !arn.is_empty()))
            }
            Key::ResourceTag(name) => tag_value(name, resource.tags.iter())?,
            Key::RequestTag(_) if facts.has_unknown_tags => return None,
            Key::RequestTag(name) => tag_value(name, facts.tags.iter().map(|(name, value)| (name, value)))?,
            Key::Parameter(wanted) => {
                match facts.parameters.iter().find(|(parameter, _)| parameter == wanted) {
                    Some((_, values)) => values.clone()?,
                    None if facts.unset_is_unknown => return None,
                    None => Vec::new(),
                }
            }
        };

        Some(texts.into_iter().map(|text| (text, Truth::Yes)).collect())
    }
}

/// Returns the value of the tag with this name in any case. Tags whose names differ only in case may
/// contradict each other: then the value is not known, and the result is `None`.
fn tag_value<'a>(
    lower_case: &str,
    tags: impl Iterator<Item = (&'a String, &'a String)>,
) -> Option<Vec<String>> {
    let found = tags.filter(|(name, _)| name.to_lowercase() == lower_case);
    let mut values: Vec<String> = found.map(|(_, value)| value.clone()).collect();
    values.dedup();
    (values.len() <= 1).then_some(values)
}
