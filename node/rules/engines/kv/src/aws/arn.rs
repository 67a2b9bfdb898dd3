//! The ARNs of secrets.

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::path::SecretPath;

use super::errors;
use crate::cloud::Secret;
use crate::v2::details::{SUFFIX_CHARS, name_of};

/// Makes the ARNs of one mount's secrets.
pub(crate) struct Arns {
    /// The part of an ARN before the secret's name.
    prefix: String,
}

impl Arns {
    pub(crate) fn new(ctx: &Context<'_>, mount: &Mount) -> Result<Self, Error> {
        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        let region = settings.region_of(mount.path()).ok_or_else(|| {
            errors::invalid_request("This mount has no region: give it one at sys/config/cloud-apis.")
        })?;
        Ok(Self {
            prefix: ["arn:aws:secretsmanager:", region, ":", &settings.aws_account_id, ":secret:"].concat(),
        })
    }

    /// Returns a secret's ARN for a read. The agent also reads secrets in mounts that have no region. Those secrets get
    /// an ARN that only the agent uses.
    pub(super) fn for_reader(ctx: &Context<'_>, secret: &Secret<'_>) -> Result<String, Error> {
        match Self::new(ctx, secret.mount) {
            Err(Error::Invalid(_)) => {
                let mount = secret.mount.path().trim_end_matches('/');
                let name = name_of(secret.path.as_str());
                Ok(format!("arn:aws:secretsmanager:conclave:{mount}:secret:{name}"))
            }
            arns => Ok(arns?.arn(secret)),
        }
    }

    pub(crate) fn arn(&self, secret: &Secret<'_>) -> String {
        [&self.prefix, name_of(secret.path.as_str()), "-", &secret.arn_suffix()].concat()
    }

    /// Returns the ARN for a path, without the suffix.
    pub(crate) fn partial(&self, path: &SecretPath) -> String {
        [&self.prefix, name_of(path.as_str())].concat()
    }

    /// Whether `arn` is the secret's, with or without the suffix. ARNs from before a rename of its folder
    /// count too.
    pub(super) fn identifies(&self, arn: &str, secret: &Secret<'_>) -> bool {
        let Some(end) = arn.strip_prefix(self.prefix.as_str()) else { return false };
        let name = end.strip_suffix(secret.arn_suffix().as_str()).and_then(|rest| rest.strip_suffix('-'));
        let is_named = |path: &str| end == name_of(path) || name == Some(name_of(path));
        let path = secret.path.as_str();
        is_named(path) || secret.mount.former_paths(path).iter().any(|former| is_named(former))
    }

    pub(super) fn check_account_and_region(&self, arn: &str) -> Result<(), Error> {
        if arn.starts_with(&self.prefix) {
            return Ok(());
        }
        Err(errors::not_found(format_args!(
            "Secrets Manager can't find the specified secret. Its ARN names another account or region: here they begin \
             with {}",
            self.prefix
        )))
    }
}

/// Splits a secret's ARN into its region and its name, which may still have the suffix. Returns `None` if the
/// text is no such ARN.
pub(super) fn parse(arn: &str) -> Option<(&str, &str)> {
    let parts: Vec<&str> = arn.splitn(7, ':').collect();
    match parts[..] {
        ["arn", _, "secretsmanager", region, _, "secret", name] if !name.is_empty() => Some((region, name)),
        _ => None,
    }
}

/// Strips the suffix from the end of an ARN. Returns `None` if the end cannot be a name followed by a suffix.
pub(super) fn without_suffix(end: &str) -> Option<&str> {
    let (name, suffix) = end.rsplit_once('-')?;
    (suffix.len() == SUFFIX_CHARS && suffix.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(name)
}
