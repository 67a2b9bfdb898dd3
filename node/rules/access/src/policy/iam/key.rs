//! The keys that conditions and variables can name.

use super::truth::Truth;

/// The values of a key, each with how certain it is; `None`: they are not known. Empty: the key is absent.
pub(super) type Values = Option<Vec<(String, Truth)>>;

pub(super) const ROTATOR_KEY: &str = "secretsmanager:resource/allowrotationlambdaarn";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Key {
    PrincipalArn,
    /// The account of the caller and of the secret: a cluster is one account.
    Account,
    UserName,
    UserId,
    PrincipalTag(String),
    SourceIp,
    SecureTransport,
    CurrentTime,
    EpochTime,
    Region,
    SecretId,
    /// The function that rotates the secret.
    RotatorArn,
    ResourceTag(String),
    RequestTag(String),
    Parameter(Parameter),
}

/// A key whose value is a field of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter {
    TagKeys,
    Name,
    Description,
    VersionId,
    VersionStage,
    BlockPublicPolicy,
    ForceDeleteWithoutRecovery,
    RecoveryWindowInDays,
    RotationLambdaArn,
    RotateImmediately,
    AddReplicaRegions,
    ForceOverwriteReplicaSecret,
}

/// The type of a key, which decides the operators that can compare it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    Arn,
    Bool,
    Number,
    Date,
    Address,
}

impl Key {
    /// Parses the name of a key. Case is ignored, also in the name of a tag.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let name = name.to_lowercase();
        if name == ROTATOR_KEY {
            return Some(Self::RotatorArn);
        }
        if let Some((family, tag)) = name.split_once('/') {
            let key = match family {
                "aws:principaltag" => Self::PrincipalTag,
                "aws:resourcetag" | "secretsmanager:resourcetag" => Self::ResourceTag,
                "aws:requesttag" => Self::RequestTag,
                _ => return None,
            };
            // Wildcards and variables are not expanded in a key. A tag name with one would never match, so refuse it.
            return (!tag.is_empty() && !tag.contains(['*', '?', '$'])).then(|| key(tag.to_owned()));
        }

        Some(match name.as_str() {
            "aws:principalarn" => Self::PrincipalArn,
            "aws:principalaccount" | "aws:resourceaccount" => Self::Account,
            "aws:username" => Self::UserName,
            "aws:userid" => Self::UserId,
            "aws:sourceip" => Self::SourceIp,
            "aws:securetransport" => Self::SecureTransport,
            "aws:currenttime" => Self::CurrentTime,
            "aws:epochtime" => Self::EpochTime,
            "aws:requestedregion" => Self::Region,
            "secretsmanager:secretid" => Self::SecretId,
            "aws:tagkeys" => Self::Parameter(Parameter::TagKeys),
            _ => Self::Parameter(match name.strip_prefix("secretsmanager:")? {
                "name" => Parameter::Name,
                "description" => Parameter::Description,
                "versionid" => Parameter::VersionId,
                "versionstage" => Parameter::VersionStage,
                "blockpublicpolicy" => Parameter::BlockPublicPolicy,
                "forcedeletewithoutrecovery" => Parameter::ForceDeleteWithoutRecovery,
                "recoverywindowindays" => Parameter::RecoveryWindowInDays,
                "rotationlambdaarn" => Parameter::RotationLambdaArn,
                "rotateimmediately" => Parameter::RotateImmediately,
                "addreplicaregions" => Parameter::AddReplicaRegions,
                "forceoverwritereplicasecret" => Parameter::ForceOverwriteReplicaSecret,
                _ => return None,
            }),
        })
    }

    pub(super) fn value_type(&self) -> Type {
        use Parameter as P;
        match self {
            Self::PrincipalArn
            | Self::SecretId
            | Self::RotatorArn
            | Self::Parameter(P::RotationLambdaArn) => Type::Arn,
            Self::SourceIp => Type::Address,
            Self::CurrentTime => Type::Date,
            Self::EpochTime | Self::Parameter(P::RecoveryWindowInDays) => Type::Number,
            Self::SecureTransport
            | Self::Parameter(
                P::BlockPublicPolicy
                | P::ForceDeleteWithoutRecovery
                | P::RotateImmediately
                | P::ForceOverwriteReplicaSecret,
            ) => Type::Bool,
            _ => Type::Text,
        }
    }

    /// Whether the key's value is a set of different things. If another key has several values, they are
    /// alternative names of one thing.
    pub(super) fn is_set(&self) -> bool {
        matches!(self, Self::Parameter(Parameter::TagKeys | Parameter::AddReplicaRegions))
    }
}

/// Quotes a name from a document for an error message, with a leading space. Returns an empty text unless it
/// looks like a name, because a misplaced secret must not come back in an error.
pub(super) fn quote_if_name(name: &str) -> String {
    const BYTES_MAX: usize = 64;
    let (service, own) = name.split_once(':').unwrap_or(("", name));
    let is_name = name.len() <= BYTES_MAX
        && service.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && own.bytes().all(|byte| byte.is_ascii_alphabetic() || b":/*?".contains(&byte));
    if is_name { format!(" {name:?}") } else { String::new() }
}
