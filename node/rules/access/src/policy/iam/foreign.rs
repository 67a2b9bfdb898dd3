//! Recognizes the parts of a caller's statement that are about other services of AWS. Such parts are left
//! out, unless that would allow more.

use super::text::Text;

/// Secrets Manager calls these actions on the caller's behalf, so in AWS a `Deny` of one guards secrets.
const KEY_ACTIONS: [&str; 6] = [
    "kms:decrypt",
    "kms:encrypt",
    "kms:generatedatakey",
    "kms:describekey",
    "kms:reencryptfrom",
    "kms:reencryptto",
];

pub(super) const GUARDS_SECRETS: &str = "it denies the use of KMS keys, which in AWS stops the caller from \
    reading the secrets that these keys encrypt. Secrets have no KMS keys here: deny the actions of \
    secretsmanager on those secrets instead. A NotAction must have kms:*";

/// The texts of an element, and whether it is `NotAction` or `NotResource`.
pub(super) type Element<'a> = (Vec<&'a str>, bool);

/// Whether `name` can be that of another AWS service. No other service has "secret" or "smanager" in its name,
/// so a name with either is taken for a misspelling of `secretsmanager`.
fn is_other_service(name: &str) -> bool {
    !name.is_empty()
        && !["secret", "smanager"].iter().any(|word| name.contains(word))
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn covers(pattern: &str, lower_case: &str) -> bool {
    Text::parse(&pattern.to_ascii_lowercase(), true).is_ok_and(|pattern| pattern.may_match(lower_case))
}

/// Whether this is an action of another service.
pub(super) fn is_action(name: &str) -> bool {
    let (service, own) = name.split_once(':').unwrap_or_default();
    is_other_service(&service.to_ascii_lowercase())
        && !own.is_empty()
        && own.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*?-_".contains(&byte))
        && !covers(name, "lambda:invokefunction")
}

fn arn_service(resource: &str) -> Option<&str> {
    let (partition, rest) = resource.strip_prefix("arn:")?.split_once(':')?;
    // A variable in the partition has a colon of its own, so the next field need not be the service.
    if partition.contains('$') {
        return None;
    }
    let (service, _) = rest.split_once(':')?;
    Some(service)
}

/// Whether this is the ARN of another service's resource.
pub(super) fn is_resource(resource: &str) -> bool {
    arn_service(resource).is_some_and(|service| service != "lambda" && is_other_service(service))
}

/// Whether a statement with these elements can apply to the use of a secret's KMS key.
pub(super) fn reaches_keys(
    (actions, but_actions): &Element<'_>,
    (resources, but_resources): &Element<'_>,
) -> bool {
    let may_be_key = |resource: &&str| {
        arn_service(resource).is_none_or(|service| service.contains('$') || covers(service, "kms"))
    };
    KEY_ACTIONS.iter().any(|used| actions.iter().any(|name| covers(name, used)) != *but_actions)
        && (*but_resources || resources.iter().any(may_be_key))
}
