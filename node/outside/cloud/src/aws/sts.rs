//! Exchanges a pod's token or other credentials for those of a role, at AWS's STS.

use url::Url;

use super::{Credentials, checked_region, region_of};
use crate::cache::{Expiring, time};
use crate::http::{Request, secure_url};
use crate::{Error, Variables, read_file};

const SESSION_NAME: &str = "conclave";

pub struct Role {
    pub arn: String,
    pub session_name: Option<String>,
    pub external_id: Option<String>,
}

pub struct Sts<'a> {
    pub variables: &'a Variables,
    /// The region to use if the variables name none.
    pub region: Option<&'a str>,
}

impl Sts<'_> {
    /// Assumes a role with the token in `file`. `setting` is the name of the setting that named the file, for
    /// error messages.
    pub async fn assume_with_web_identity(
        &self,
        role: &Role,
        setting: &str,
        file: &str,
    ) -> Result<Expiring<Credentials>, Error> {
        let url = self.endpoint()?;
        let token = read_file(setting, file).await?;
        let request =
            form(url, "AssumeRoleWithWebIdentity", role, Some(("WebIdentityToken", token.expose())));
        self.send(role, request).await
    }

    /// Assumes a role with a request that is signed with the `source` credentials.
    pub async fn assume(&self, role: &Role, source: &Credentials) -> Result<Expiring<Credentials>, Error> {
        let external_id = role.external_id.as_deref().map(|id| ("ExternalId", id));
        let request = form(self.endpoint()?, "AssumeRole", role, external_id);
        self.send(role, source.signed("sts", &self.checked_region()?, request)).await
    }

    async fn send(&self, role: &Role, request: Request) -> Result<Expiring<Credentials>, Error> {
        let answer = request.tls(super::tls(self.variables)).send().await?;
        match ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| answer.element(name)) {
            [Some(key_id), Some(secret_key), token @ Some(_)] if answer.is_success() => {
                Ok((Credentials::new(key_id, secret_key, token), time(answer.element("Expiration"))))
            }
            _ => Err(answer.missing_error(&format!("credentials for {}", role.arn), answer.element("Code"))),
        }
    }

    fn checked_region(&self) -> Result<String, Error> {
        checked_region(region_of(self.variables).or_else(|| self.region.map(str::to_owned)))
    }

    fn endpoint(&self) -> Result<Url, Error> {
        let text = match super::endpoint("STS", self.variables) {
            Some(text) => text,
            None => format!("https://{}/", super::host("sts", &self.checked_region()?, self.variables)),
        };
        secure_url("AWS_ENDPOINT_URL_STS", &text)
    }
}

fn form(url: Url, action: &str, role: &Role, more: Option<(&str, &str)>) -> Request {
    let session = role.session_name.as_deref().unwrap_or(SESSION_NAME);
    let mut fields = vec![
        ("Action", action),
        ("Version", "2011-06-15"),
        ("RoleArn", &role.arn),
        ("RoleSessionName", session),
    ];
    fields.extend(more);
    Request::form("AWS's STS", url, &fields).idempotent()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_goes_to_the_regions_sts_and_never_in_clear_to_another_machine() {
        for (name, value, expected) in [
            ("OTHER", "", Some("https://sts.us-east-1.amazonaws.com/")),
            ("AWS_REGION", "eu-central-1", Some("https://sts.eu-central-1.amazonaws.com/")),
            ("AWS_REGION", "cn-north-1", Some("https://sts.cn-north-1.amazonaws.com.cn/")),
            ("AWS_REGION", "other.example/", None),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:4566", Some("http://127.0.0.1:4566/")),
            ("AWS_ENDPOINT_URL_STS", "http://sts.example", None),
        ] {
            let found = Sts { variables: &Variables::only(&[(name, value)]), region: None }.endpoint();
            assert_eq!(found.ok().map(String::from).as_deref(), expected, "{name}={value}");
        }
    }
}
