//! Google Cloud's access tokens, from its Application Default Credentials: a credentials file, or the metadata server.
//!
//! A file is a `service_account`, an `authorized_user`, an `external_account` with its token in a file, or an
//! `impersonated_service_account` of one of these.

use std::path::PathBuf;

use conclave_proto::secret::Secret;
use serde_json::{Value, json};

use crate::cache::{Cache, Expiring, access_token, metadata_token, now_s, time};
use crate::http::{Request, below, plain_url, secure_url};
use crate::{Error, Variables, assertion, read_file};

const SERVER: &str = "Google's token service";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const TOKEN_URI: &str = "https://oauth2.googleapis.com/token";
const IAM_CREDENTIALS: &str = "https://iamcredentials.googleapis.com";
const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
const IMPERSONATED: &str = "impersonated_service_account";
const IMPERSONATION_URL: &str = "/service_account_impersonation_url";

type Token = Expiring<Secret<String>>;

/// Fetches access tokens from the first source that is configured, and caches them.
pub struct Chain {
    given: Option<Secret<String>>,
    variables: Variables,
    cache: Cache<Secret<String>>,
}

impl Chain {
    /// Creates the chain. `given` is the path of a credentials file, or its JSON.
    pub fn new(given: Option<Secret<String>>, variables: Variables) -> Self {
        Self { given, variables, cache: Cache::default() }
    }

    pub async fn token(&self) -> Result<Secret<String>, Error> {
        self.cache.get(Box::pin(self.fetch())).await
    }

    /// Drops a token that a service has refused, so that the next call fetches another.
    pub async fn forget(&self) {
        self.cache.forget().await;
    }

    /// Returns a token for `audience` that Google signs for this instance.
    pub async fn instance_identity(
        &self,
        account: Option<&str>,
        audience: &str,
    ) -> Result<Secret<String>, Error> {
        let request = self.metadata(account, "identity", &[("audience", audience), ("format", "full")])?;
        let missing = |error| {
            Error::missing(format!(
                "this machine is not a Google Cloud instance with a service account: {error}"
            ))
        };

        let answer = request.send().await.map_err(missing)?;
        if answer.is_transient() {
            return Err(answer.missing_error("identity token", None));
        }
        let token = answer.plain_if_success();
        Ok(Secret::new(
            token.ok_or_else(|| missing(answer.missing_error("identity token", None)))?.to_owned(),
        ))
    }

    /// Returns a token for `audience` that is signed with a key of `account`, or else of the account that the
    /// credentials belong to.
    pub async fn account_identity(
        &self,
        account: Option<&str>,
        audience: &str,
        lifetime_s: u64,
    ) -> Result<Secret<String>, Error> {
        let file = self.file().await?;
        let own = file.as_ref().and_then(|file| Some((file, file.text("/client_email").ok()?)));
        let impersonated = file.as_ref().and_then(File::impersonated_account);
        let Some(account) = account.or(own.map(|(_, email)| email)).or(impersonated) else {
            return match file {
                None => self.instance_identity(None, audience).await,
                Some(_) => Err(Error::invalid(
                    "Google's credentials are not a service account's: give service_account",
                )),
            };
        };

        // With the account's own key, the token is signed locally. Otherwise Google's IAM signs it.
        let claims =
            json!({ "sub": account, "aud": audience, "exp": now_s().saturating_add_unsigned(lifetime_s) });
        if let Some((file, _)) = own.filter(|(_, email)| *email == account) {
            return file.sign(&claims).map(Secret::new);
        }

        let setting = "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS";
        let service = secure_url(setting, self.variables.get(setting).as_deref().unwrap_or(IAM_CREDENTIALS))?;
        let url = below(&service, ["v1", "projects", "-", "serviceAccounts", &format!("{account}:signJwt")]);
        let mut body = json!({ "payload": claims.to_string() });
        let token = match &file {
            // Ask with the source credentials, because they have the right to sign as the impersonated account.
            // The account itself seldom has that right.
            Some(file) if impersonated == Some(account) => {
                body["delegates"] = file.delegates();
                file.source().token().await?.0
            }
            _ => self.token().await?,
        };

        let answer =
            Request::json("Google's IAM", url, &body).idempotent().bearer(token.expose()).send().await?;
        let token = answer.text_if_success("/signedJwt").map(Secret::new);
        token.ok_or_else(|| {
            answer.missing_error(
                "signed token (that needs roles/iam.serviceAccountTokenCreator)",
                answer.text("/error/status"),
            )
        })
    }

    /// Reads the credentials file that was given, that the variable names, or that gcloud has written. Returns
    /// `None` if there is none.
    async fn file(&self) -> Result<Option<File>, Error> {
        let text = if let Some(given) = &self.given {
            match given.expose().trim_start_matches('\u{feff}') {
                json if json.trim_start().starts_with('{') => Secret::new(json.to_owned()),
                // The error omits the path, because it may be a key that was pasted in another format.
                path => read_file("", path).await.map_err(|_| {
                    Error::failed(
                        "Google's `credentials` are neither JSON nor the path of a file that can be read",
                    )
                })?,
            }
        } else if let Some(path) = self.variables.get(FILE_VARIABLE) {
            read_file(FILE_VARIABLE, path).await?
        } else if let Some(path) =
            self.variables.get("HOME").map(|home| PathBuf::from(home).join(GCLOUD_FILE))
            && tokio::fs::try_exists(&path).await.unwrap_or(false)
        {
            read_file("gcloud's file", path).await?
        } else {
            return Ok(None);
        };

        let file = serde_json::from_str(text.expose());
        Ok(Some(File(file.map_err(|_| Error::invalid("Google's credentials file is not valid JSON"))?)))
    }

    async fn fetch(&self) -> Result<Token, Error> {
        let Some(file) = self.file().await? else { return self.instance_token().await };
        if file.text("/type")? == IMPERSONATED {
            return file.impersonate(file.source().token().await?).await;
        }
        file.token().await
    }

    /// Builds the metadata request for the endpoint `what` of one of the instance's service accounts.
    fn metadata(&self, account: Option<&str>, what: &str, query: &[(&str, &str)]) -> Result<Request, Error> {
        let setting = "GCE_METADATA_HOST";
        let host = self.variables.get(setting).unwrap_or_else(|| "169.254.169.254".to_owned());
        let accounts =
            plain_url(setting, &format!("http://{host}/computeMetadata/v1/instance/service-accounts"))?;
        let mut url = below(&accounts, [account.unwrap_or("default"), what]);
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(Request::get("Google's metadata server", url).for_metadata().header("metadata-flavor", "Google"))
    }

    /// Fetches the token of the instance's service account from the metadata server.
    async fn instance_token(&self) -> Result<Token, Error> {
        let advice = format!(
            "no Google credentials: set {FILE_VARIABLE}, or give the machine or pod a service account. Also tried: \
             ~/{GCLOUD_FILE}; the metadata server"
        );
        metadata_token(self.metadata(None, "token", &[])?, &advice).await
    }
}

/// A credentials file.
struct File(Value);

impl File {
    fn text(&self, pointer: &str) -> Result<&str, Error> {
        let text = self.0.pointer(pointer).and_then(Value::as_str);
        text.ok_or_else(|| Error::invalid(format!("Google's credentials file has no {}", &pointer[1..])))
    }

    async fn token(&self) -> Result<Token, Error> {
        match self.text("/type")? {
            "service_account" => self.service_account().await,
            "external_account" => self.external_account().await,
            "authorized_user" => self.authorized_user().await,
            _ => Err(Error::invalid(format!(
                "Google's credentials file must be of the type service_account, external_account or authorized_user, \
                 or an {IMPERSONATED} with one of these as its source"
            ))),
        }
    }

    /// Returns the credentials with which an account is impersonated.
    fn source(&self) -> Self {
        Self(self.0["source_credentials"].clone())
    }

    /// Returns the accounts in the delegation chain between the source and the impersonated account.
    fn delegates(&self) -> Value {
        self.0["delegates"].as_array().cloned().unwrap_or_default().into()
    }

    fn impersonated_account(&self) -> Option<&str> {
        if self.0["type"] != IMPERSONATED {
            return None;
        }
        let url = self.text(IMPERSONATION_URL).ok()?;
        url.rsplit('/').next()?.strip_suffix(":generateAccessToken")
    }

    fn token_uri(&self) -> &str {
        self.text("/token_uri").unwrap_or(TOKEN_URI)
    }

    /// Obtains an access token with an assertion that is signed with the account's key (RFC 7523).
    async fn service_account(&self) -> Result<Token, Error> {
        let account = self.text("/client_email")?;
        let now = now_s();
        // `iat` is backdated, because a clock that is a little ahead would otherwise make an assertion from
        // the future.
        let claims = json!({ "iss": account, "scope": SCOPE, "aud": self.token_uri(), "iat": now - 10, "exp": now + 600 });
        let assertion = self.sign(&claims)?;
        let fields =
            [("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", &assertion)];
        exchange("token_uri", self.token_uri(), &fields).await
    }

    /// Signs a JSON Web Token with the account's key.
    fn sign(&self, claims: &Value) -> Result<String, Error> {
        let header =
            json!({ "alg": "RS256", "typ": "JWT", "kid": self.text("/private_key_id").unwrap_or_default() });
        assertion::sign(self.text("/private_key")?, &header, claims).ok_or_else(|| {
            Error::invalid("the private_key of Google's credentials file is not an RSA key in PEM")
        })
    }

    async fn authorized_user(&self) -> Result<Token, Error> {
        let fields = [
            ("grant_type", "refresh_token"),
            ("client_id", self.text("/client_id")?),
            ("client_secret", self.text("/client_secret")?),
            ("refresh_token", self.text("/refresh_token")?),
        ];
        exchange("token_uri", self.token_uri(), &fields).await
    }

    /// Obtains an access token by workload identity federation (RFC 8693), with a subject token from a file.
    async fn external_account(&self) -> Result<Token, Error> {
        let path = self.text("/credential_source/file").map_err(|_| {
            Error::invalid(
                "of Google's external accounts, only those whose credential_source is a file are supported",
            )
        })?;
        let mut subject = read_file("credential_source.file", path).await?;
        if let Ok(field) = self.text("/credential_source/format/subject_token_field_name") {
            let fields: Value = serde_json::from_str(subject.expose()).unwrap_or_default();
            let token = fields[field]
                .as_str()
                .ok_or_else(|| Error::failed(format!("{path} has no field {field}")))?;
            subject = Secret::new(token.to_owned());
        }

        let fields = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("scope", SCOPE),
            ("audience", self.text("/audience")?),
            ("subject_token_type", self.text("/subject_token_type")?),
            ("subject_token", subject.expose()),
        ];
        let federated = exchange("token_url", self.text("/token_url")?, &fields).await?;
        if self.text(IMPERSONATION_URL).is_ok() { self.impersonate(federated).await } else { Ok(federated) }
    }

    /// Exchanges a token for a token of the service account that the file names.
    async fn impersonate(&self, source: Token) -> Result<Token, Error> {
        let url = secure_url(&IMPERSONATION_URL[1..], self.text(IMPERSONATION_URL)?)?;
        let request =
            Request::json("Google's IAM", url, &json!({ "scope": [SCOPE], "delegates": self.delegates() }));
        let answer = request.idempotent().bearer(source.0.expose()).send().await?;
        match answer.text_if_success("/accessToken") {
            Some(token) => Ok((Secret::new(token), time(answer.text("/expireTime")))),
            None => Err(answer.missing_error("token of the service account", answer.text("/error/status"))),
        }
    }
}

async fn exchange(setting: &str, url: &str, fields: &[(&str, &str)]) -> Result<Token, Error> {
    access_token(&Request::form(SERVER, secure_url(setting, url)?, fields).idempotent().send().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unusable_credentials_are_refused_without_being_repeated() {
        for (given, expected) in [
            ("canary", "neither JSON nor the path"),
            ("{canary", "not valid JSON"),
            (r#"{"type": "canary"}"#, "must be of the type"),
            (
                r#"{"type": "service_account", "client_email": "a", "private_key": "canary"}"#,
                "not an RSA key",
            ),
            (r#"{"type": "external_account", "credential_source": {"executable": "canary"}}"#, "is a file"),
        ] {
            let chain = Chain::new(Some(Secret::new(given.to_owned())), Variables::only(&[]));
            let message = chain.token().await.unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains("canary"), "{message}");
        }
    }
}
