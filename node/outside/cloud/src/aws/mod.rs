//! AWS's credentials, in the order of its own libraries: given keys, variables, a web identity, the shared files, the container's
//! endpoint, the instance's metadata.
//!
//! A profile that the settings name comes before the variables. A profile has keys, or a `role_arn` with
//! `source_profile`, `credential_source` or `web_identity_token_file`. The role of `AWS_ROLE_ARN` is not assumed twice.
//! Hosts follow the region, also in China, GovCloud and the European Sovereign Cloud. `AWS_CA_BUNDLE` names the
//! authorities of STS and KMS.

mod metadata;
mod profile;
mod sts;

use std::path::PathBuf;

use conclave_proto::aws_partition::{self, GLOBAL_STS_HOST};
use conclave_proto::aws_signature::{self, Header, Key, Scope, Unsigned};
use conclave_proto::secret::Secret;
use jiff::Timestamp;

use self::profile::Profiles;
use crate::cache::{Cache, Expiring};
use crate::http::{self, Request, Tls};
use crate::{Error, ErrorKind, Variables};

pub const REGION_DEFAULT: &str = "us-east-1";
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";

/// An access key.
#[derive(Clone)]
pub struct Credentials {
    pub key_id: String,
    pub secret_key: Secret<String>,
    /// The session token, which only temporary keys have.
    pub session_token: Option<Secret<String>>,
}

impl Credentials {
    pub fn new(key_id: String, secret_key: String, session_token: Option<String>) -> Self {
        let session_token = session_token.filter(|token| !token.is_empty()).map(Secret::new);
        Self { key_id, secret_key: Secret::new(secret_key), session_token }
    }

    /// Signs `request` with the current time, and returns all its headers, including the session token and
    /// the signature.
    pub fn sign(&self, scope: Scope<'_>, request: Unsigned<'_>) -> Vec<Header> {
        let session =
            self.session_token.as_ref().map(|token| ("x-amz-security-token", token.expose().as_str()));
        let headers: Vec<_> = request.headers.iter().copied().chain(session).collect();
        let key = Key { id: &self.key_id, secret: self.secret_key.expose() };
        let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
        aws_signature::sign(&key, scope, Unsigned { headers: &headers, ..request }, now_ms)
            .unwrap_or_default()
    }

    /// Signs a request whose path and query are in AWS's canonical form.
    pub fn signed(&self, service: &str, region: &str, mut request: Request) -> Request {
        let body_sha256 = &aws_signature::hash(&request.body);
        if service == "s3" {
            request = request.header("x-amz-content-sha256", body_sha256);
        }

        let headers: Vec<_> =
            request.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let path = request.url.path();
        let query = request.url.query().unwrap_or_default();
        let unsigned =
            Unsigned { method: request.method.as_str(), path, query, headers: &headers, body_sha256 };
        request.headers = self.sign(Scope { service, region, host: http::authority(&request.url) }, unsigned);
        request
    }
}

/// The caller's own settings, which take precedence over the environment.
#[derive(Default)]
pub struct Options {
    pub keys: Option<Credentials>,
    pub credentials_file: Option<PathBuf>,
    pub profile: Option<String>,
    /// A role to assume. It is assumed with the web identity if there is one, and otherwise with the
    /// credentials that are found.
    pub role_arn: Option<String>,
    pub role_session_name: Option<String>,
    pub web_identity_token_file: Option<String>,
    /// The region of STS, if the variables name none.
    pub region: Option<String>,
}

/// Finds AWS credentials in the first source that is configured, and caches temporary ones.
pub struct Chain {
    options: Options,
    variables: Variables,
    cache: Cache<Credentials>,
}

impl Chain {
    pub fn new(options: Options, variables: Variables) -> Self {
        Self { options, variables, cache: Cache::default() }
    }

    pub async fn credentials(&self) -> Result<Credentials, Error> {
        // The future is boxed, because it is large and seldom runs.
        self.cache.get(Box::pin(self.fetch())).await
    }

    /// Drops credentials that a service has refused, so that the next call fetches others.
    pub async fn forget(&self) {
        self.cache.forget().await;
    }

    /// Returns the region that the variables or the profile name.
    pub async fn region(&self) -> Option<String> {
        match region_of(&self.variables) {
            Some(region) => Some(region),
            None => Profiles::read(&self.options, &self.variables).await.ok()?.region(),
        }
    }

    /// Returns the region of this machine, if it is an EC2 instance.
    pub async fn region_of_instance(&self) -> Option<String> {
        metadata::region(&self.variables).await
    }

    /// Finds credentials, and assumes the role of the options with them if there is one.
    async fn fetch(&self) -> Result<Expiring<Credentials>, Error> {
        let Some(arn) = self.options.role_arn.clone() else { return self.find().await };
        let role = sts::Role { arn, session_name: self.options.role_session_name.clone(), external_id: None };
        match &self.options.web_identity_token_file {
            Some(file) => self.sts().assume_with_web_identity(&role, "web_identity_token_file", file).await,
            // The web identity already yields this role, so it is not assumed again. To assume itself, the role
            // would need a trust policy that allows that.
            None if self.web_identity().is_some_and(|(own, _)| own.arn == role.arn) => self.find().await,
            None => self.sts().assume(&role, &self.find().await?.0).await,
        }
    }

    /// Returns the credentials of the first source that is configured.
    async fn find(&self) -> Result<Expiring<Credentials>, Error> {
        let variables = &self.variables;
        if let Some(keys) = &self.options.keys {
            return Ok((keys.clone(), None));
        }
        if self.options.profile.is_none()
            && let Some(keys) = keys_from_variables(variables)?
        {
            return Ok((keys, None));
        }

        if let Some((role, file)) = self.web_identity() {
            return self.sts().assume_with_web_identity(&role, TOKEN_FILE, &file).await;
        }

        let profiles = Profiles::read(&self.options, variables).await?;
        if let Some(found) = profiles.credentials(&self.sts()).await? {
            return Ok(found);
        }

        if let Some(found) = metadata::container_credentials(variables).await? {
            return Ok(found);
        }
        metadata::instance_credentials(variables).await.map_err(|error| match error.kind {
            ErrorKind::Missing => Error::missing(format!(
                "no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_ROLE_ARN and \
                 AWS_WEB_IDENTITY_TOKEN_FILE. Also tried: the container's endpoint (none is set); instance \
                 metadata ({error}); {}",
                profiles.describe_search()
            )),
            _ => error,
        })
    }

    /// Returns the role and the token file that the variables name, unless an earlier source is configured.
    fn web_identity(&self) -> Option<(sts::Role, String)> {
        let Self { options, variables, .. } = self;
        if options.keys.is_some() || options.profile.is_some() || variables.get("AWS_ACCESS_KEY_ID").is_some()
        {
            return None;
        }

        let file = options.web_identity_token_file.clone().or_else(|| variables.get(TOKEN_FILE))?;
        let arn = variables.get("AWS_ROLE_ARN")?;

        // The session name of the options applies only to the role of the options.
        let session_name = match &options.role_session_name {
            Some(name) if options.role_arn.as_ref() == Some(&arn) => Some(name.clone()),
            _ => variables.get("AWS_ROLE_SESSION_NAME"),
        };
        Some((sts::Role { arn, session_name, external_id: None }, file))
    }

    fn sts(&self) -> sts::Sts<'_> {
        sts::Sts { variables: &self.variables, region: self.options.region.as_deref() }
    }
}

fn keys_from_variables(variables: &Variables) -> Result<Option<Credentials>, Error> {
    let Some(key_id) = variables.get("AWS_ACCESS_KEY_ID") else { return Ok(None) };
    let secret_key = variables.get("AWS_SECRET_ACCESS_KEY").ok_or_else(|| {
        Error::invalid(
            "no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, not only the first",
        )
    })?;
    Ok(Some(Credentials::new(key_id, secret_key, variables.get("AWS_SESSION_TOKEN"))))
}

/// Returns the region that the variables name.
pub fn region_of(variables: &Variables) -> Option<String> {
    variables.get("AWS_REGION").or_else(|| variables.get("AWS_DEFAULT_REGION"))
}

/// Returns `region`, or the default region. The text is validated because it becomes part of a host name.
pub fn checked_region(region: Option<String>) -> Result<String, Error> {
    http::code(region.or_else(|| Some(REGION_DEFAULT.to_owned())))
        .ok_or_else(|| Error::invalid("region must be an AWS region, such as eu-central-1"))
}

/// Returns the host of a service in a region, as AWS's own libraries choose it.
pub fn host(service: &str, region: &str, variables: &Variables) -> String {
    if variables.is_true("AWS_USE_FIPS_ENDPOINT") {
        aws_partition::fips_host(service, region)
    } else if service == "sts" && variables.get("AWS_STS_REGIONAL_ENDPOINTS").as_deref() == Some("legacy") {
        sts_host(region)
    } else {
        aws_partition::host(service, region)
    }
}

/// Returns the STS host that Vault's logins are signed for, which is the global host for the default region.
pub fn sts_host(region: &str) -> String {
    if region == REGION_DEFAULT { GLOBAL_STS_HOST.to_owned() } else { aws_partition::host("sts", region) }
}

/// Returns the URL that the variables set for a service. `service` is in upper case.
pub fn endpoint(service: &str, variables: &Variables) -> Option<String> {
    variables.get(&format!("AWS_ENDPOINT_URL_{service}")).or_else(|| variables.get("AWS_ENDPOINT_URL"))
}

/// Returns TLS settings that trust the CA bundle that the variables name, if any.
pub fn tls(variables: &Variables) -> Tls {
    let setting = "AWS_CA_BUNDLE";
    Tls { authorities: variables.get(setting).map(|file| (setting, file.into())), ..Tls::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn key_id(options: Options, pairs: &[(&str, &str)]) -> Result<String, Error> {
        Ok(Chain::new(options, Variables::only(pairs)).credentials().await?.key_id)
    }

    #[test]
    fn hosts_follow_the_partition_and_the_variables() {
        let (none, fips) = (("", ""), ("AWS_USE_FIPS_ENDPOINT", "true"));
        for (service, region, variable, expected) in [
            ("sts", "us-east-1", none, "sts.us-east-1.amazonaws.com"),
            ("sts", "us-east-1", ("AWS_STS_REGIONAL_ENDPOINTS", "legacy"), "sts.amazonaws.com"),
            ("sts", "us-east-1", fips, "sts-fips.us-east-1.amazonaws.com"),
            ("sts", "us-gov-east-1", fips, "sts.us-gov-east-1.amazonaws.com"),
            ("kms", "us-gov-east-1", fips, "kms-fips.us-gov-east-1.amazonaws.com"),
            ("iam", "us-west-2", fips, "iam-fips.amazonaws.com"),
            ("kms", "eusc-de-east-1", none, "kms.eusc-de-east-1.amazonaws.eu"),
        ] {
            assert_eq!(host(service, region, &Variables::only(&[variable])), expected);
        }
    }

    #[tokio::test]
    async fn the_first_source_that_is_configured_decides() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(home.path().join(".aws").join(name), text).unwrap();
        write(
            "credentials",
            "\u{feff}[default]\r\naws_access_key_id = FILE # old\r\naws_secret_access_key=canary\r\n",
        );
        write(
            "config",
            "[default]\nregion = eu-west-1\naws_access_key_id = LOSES\ns3 =\n  region = nested\n\
             [profile other]\nAWS_ACCESS_KEY_ID = OTHER\naws_secret_access_key = canary\n\
             [profile sso]\nsso_session = a\n[profile half]\naws_access_key_id = HALF\n\
             [profile loop]\nrole_arn = a\nsource_profile = loop\n",
        );
        let home = ("HOME", home.path().to_str().unwrap());
        let keys = [home, ("AWS_ACCESS_KEY_ID", "VARIABLE"), ("AWS_SECRET_ACCESS_KEY", "canary")];
        let given =
            Options { keys: Some(Credentials::new("GIVEN".into(), "s".into(), None)), ..Options::default() };
        assert_eq!(key_id(given, &keys).await.unwrap(), "GIVEN");
        assert_eq!(
            key_id(Options { profile: Some("other".into()), ..Options::default() }, &keys).await.unwrap(),
            "OTHER"
        );
        assert_eq!(key_id(Options::default(), &keys).await.unwrap(), "VARIABLE");
        assert_eq!(key_id(Options::default(), &[home]).await.unwrap(), "FILE");
        assert_eq!(
            Chain::new(Options::default(), Variables::only(&[home])).region().await.unwrap(),
            "eu-west-1"
        );
        for (variable, expected) in [
            (keys[1], "not only the first"),
            (("AWS_PROFILE", "absent"), "no credentials in the profile absent"),
            (("AWS_PROFILE", "sso"), "sso_session"),
            (("AWS_PROFILE", "half"), "aws_secret_access_key"),
            (("AWS_PROFILE", "loop"), "source_profile"),
        ] {
            let error = key_id(Options::default(), &[home, variable]).await.unwrap_err();
            let message = error.to_string();
            assert!(error.kind == ErrorKind::Invalid && message.contains(expected), "{message}");
            assert!(!message.contains("canary"), "{message}");
        }
    }

    #[tokio::test]
    async fn without_credentials_the_error_lists_what_was_tried() {
        let error = key_id(Options::default(), &[("HOME", "/nonexistent")]).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Missing);
        for source in [
            "AWS_ACCESS_KEY_ID",
            "WEB_IDENTITY",
            "/nonexistent/.aws/config",
            "container",
            "METADATA_DISABLED",
        ] {
            assert!(error.to_string().contains(source), "{error}");
        }
    }
}
