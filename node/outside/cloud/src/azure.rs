//! Azure's access tokens: by an application's client secret or certificate, a workload identity, or a managed identity.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_proto::secret::Secret;
use serde_json::json;
use url::Url;

use crate::cache::{Cache, Expiring, access_token, metadata_token, now_s};
use crate::http::{Request, below, plain_url, secure_url};
use crate::{Error, Variables, assertion, read_file};

const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";
const CERTIFICATE_FILE: &str = "AZURE_CLIENT_CERTIFICATE_PATH";
const ASSERTION_TYPE: (&str, &str) =
    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
const ASSERTION_LIFETIME_S: i64 = 600;

type Token = Expiring<Secret<String>>;

/// One of Azure's clouds.
#[derive(Debug, Clone, Copy)]
pub struct Cloud {
    authority: &'static str,
    /// The domain of this cloud's key vaults.
    pub vault_domain: &'static str,
}

impl Cloud {
    pub const PUBLIC: Self =
        Self { authority: "https://login.microsoftonline.com", vault_domain: "vault.azure.net" };

    /// Looks a cloud up by its name in Azure's libraries, such as `AzurePublicCloud`.
    pub fn named(name: &str) -> Option<Self> {
        let (authority, vault_domain) = match name.to_ascii_lowercase().as_str() {
            "azurepubliccloud" | "azurecloud" => return Some(Self::PUBLIC),
            "azureusgovernmentcloud" | "azureusgovernment" => {
                ("https://login.microsoftonline.us", "vault.usgovcloudapi.net")
            }
            "azurechinacloud" => ("https://login.chinacloudapi.cn", "vault.azure.cn"),
            _ => return None,
        };
        Some(Self { authority, vault_domain })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    ClientSecret,
    WorkloadIdentity,
    ManagedIdentity,
}

/// The caller's own settings, which take precedence over the environment.
pub struct Options {
    pub cloud: Cloud,
    /// What the token is for, such as `https://vault.azure.net`.
    pub resource: String,
    /// The method to use. By default, the first method that is configured is used.
    pub method: Option<Method>,
    pub tenant_id: Option<String>,
    pub client_id: Option<String>,
    pub client_secret: Option<Secret<String>>,
    /// Names a managed identity, instead of `client_id`.
    pub resource_id: Option<String>,
}

/// Fetches access tokens by the first method that is configured, and caches them.
pub struct Chain {
    options: Options,
    object_id: Option<String>,
    variables: Variables,
    cache: Cache<Secret<String>>,
}

/// A service that issues the tokens of managed identities.
struct IdentityEndpoint {
    url: Url,
    api_version: &'static str,
    /// The query parameter that names an identity by its resource ID.
    resource_id_parameter: &'static str,
    /// The name and value of the header that the service demands.
    header: (&'static str, String),
}

impl Chain {
    pub fn new(mut options: Options, variables: Variables) -> Self {
        options.tenant_id = options.tenant_id.or_else(|| variables.get("AZURE_TENANT_ID"));
        options.client_id = options.client_id.or_else(|| variables.get("AZURE_CLIENT_ID"));
        options.client_secret =
            options.client_secret.or_else(|| variables.get("AZURE_CLIENT_SECRET").map(Secret::new));
        Self { options, object_id: None, variables, cache: Cache::default() }
    }

    /// Names a managed identity by its object ID.
    #[must_use]
    pub fn with_object_id(self, object_id: Option<String>) -> Self {
        Self { object_id, ..self }
    }

    pub async fn token(&self) -> Result<Secret<String>, Error> {
        self.cache.get(Box::pin(self.fetch())).await
    }

    /// Drops a token that a service has refused, so that the next call fetches another.
    pub async fn forget(&self) {
        self.cache.forget().await;
    }

    async fn fetch(&self) -> Result<Token, Error> {
        match (self.options.method, &self.options.client_secret, self.variables.get(TOKEN_FILE)) {
            (None | Some(Method::ClientSecret), Some(secret), _) => {
                self.application_token(&[("client_secret", secret.expose())]).await
            }
            (None | Some(Method::WorkloadIdentity), _, Some(file)) => {
                let assertion = read_file(TOKEN_FILE, file).await?;
                self.application_token(&[ASSERTION_TYPE, ("client_assertion", assertion.expose())]).await
            }
            (None | Some(Method::ClientSecret), ..)
                if let Some(file) = self.variables.get(CERTIFICATE_FILE) =>
            {
                let assertion = self.certificate_assertion(&file).await?;
                self.application_token(&[ASSERTION_TYPE, ("client_assertion", assertion.expose())]).await
            }
            (None | Some(Method::ManagedIdentity), ..) => self.managed_identity_token().await,
            (Some(Method::ClientSecret), ..) => {
                Err(Error::invalid("set client_secret or AZURE_CLIENT_SECRET"))
            }
            (Some(Method::WorkloadIdentity), ..) => Err(Error::invalid(format!(
                "{TOKEN_FILE} is not set: give the pod the label azure.workload.identity/use"
            ))),
        }
    }

    /// Signs a JWT that proves that the application has the key of the certificate in `file`.
    async fn certificate_assertion(&self, file: &str) -> Result<Secret<String>, Error> {
        let form = "must hold the certificate and its RSA key in PEM, without a password: `openssl pkcs12 -nodes -clcerts` converts a PFX file";
        let pem = read_file(CERTIFICATE_FILE, file)
            .await
            .map_err(|error| Error::failed(format!("{error}. It {form}")))?;
        let unusable = || Error::invalid(format!("{CERTIFICATE_FILE} {form}"));
        let chain = conclave_tls::certificates(pem.expose().as_bytes()).map_err(|_| unusable())?;

        let thumbprint = URL_SAFE_NO_PAD.encode(digest(&SHA256, chain.first().ok_or_else(unusable)?));
        let header = json!({ "alg": "PS256", "typ": "JWT", "x5t#S256": thumbprint });
        let (client, url) = self.application()?;
        let now = now_s();
        let claims = json!({
            "iss": client, "sub": client, "aud": url.as_str(), "jti": uuid::Uuid::new_v4().to_string(),
            "nbf": now, "exp": now + ASSERTION_LIFETIME_S,
        });
        assertion::sign(pem.expose(), &header, &claims).map(Secret::new).ok_or_else(unusable)
    }

    /// Returns the application's client ID, and the URL that issues its tokens.
    fn application(&self) -> Result<(&str, Url), Error> {
        let Options { tenant_id: Some(tenant), client_id: Some(client), cloud, .. } = &self.options else {
            return Err(Error::invalid(
                "Azure's credentials are incomplete: set AZURE_TENANT_ID and AZURE_CLIENT_ID",
            ));
        };

        let setting = "AZURE_AUTHORITY_HOST";
        let host = self.variables.get(setting).unwrap_or_else(|| cloud.authority.to_owned());
        let scheme = if host.contains("://") { "" } else { "https://" };
        let authority = secure_url(setting, &format!("{scheme}{host}"))?;
        Ok((client, below(&authority, [tenant, "oauth2", "v2.0", "token"])))
    }

    /// Fetches a token for the application. `proof` has the form fields with its secret or assertion.
    async fn application_token(&self, proof: &[(&str, &str)]) -> Result<Token, Error> {
        let (client, url) = self.application()?;
        let scope = format!("{}/.default", self.options.resource);
        let mut fields = vec![("grant_type", "client_credentials"), ("client_id", client), ("scope", &scope)];
        fields.extend(proof);
        let answer = Request::form("Microsoft Entra ID", url, &fields).idempotent().send().await?;

        // Microsoft's documents explain errors by this number.
        match answer.text("/error_codes/0") {
            Some(number) => Err(answer.missing_error("access token", Some(format!("AADSTS{number}")))),
            None => access_token(&answer),
        }
    }

    /// Returns the endpoint that issues the tokens of this machine's managed identities.
    fn identity_endpoint(&self) -> Result<IdentityEndpoint, Error> {
        // App Service and Container Apps have an endpoint of their own.
        if let Some(url) = self.variables.get("IDENTITY_ENDPOINT")
            && let Some(secret) = self.variables.get("IDENTITY_HEADER")
        {
            return Ok(IdentityEndpoint {
                url: plain_url("IDENTITY_ENDPOINT", &url)?,
                api_version: "2019-08-01",
                resource_id_parameter: "mi_res_id",
                header: ("x-identity-header", secret),
            });
        }

        let setting = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
        let host = self.variables.get(setting);
        let base = plain_url(setting, host.as_deref().unwrap_or("http://169.254.169.254"))?;
        Ok(IdentityEndpoint {
            url: below(&base, ["metadata", "identity", "oauth2", "token"]),
            api_version: "2018-02-01",
            resource_id_parameter: "msi_res_id",
            header: ("metadata", "true".to_owned()),
        })
    }

    async fn managed_identity_token(&self) -> Result<Token, Error> {
        let IdentityEndpoint { mut url, api_version, resource_id_parameter, header } =
            self.identity_endpoint()?;

        // Without any ID, the service chooses the machine's default identity.
        let Options { resource, resource_id, client_id, .. } = &self.options;
        let identity = match (resource_id, &self.object_id, client_id) {
            (Some(id), _, _) => Some((resource_id_parameter, id)),
            (None, Some(id), _) => Some(("object_id", id)),
            (None, None, Some(id)) => Some(("client_id", id)),
            (None, None, None) => None,
        };
        url.query_pairs_mut()
            .append_pair("api-version", api_version)
            .append_pair("resource", resource)
            .extend_pairs(identity);

        let (name, value) = header;
        let mut request = Request::get("Azure's metadata service", url).for_metadata().header(name, &value);
        // The metadata service responds with these statuses while it is being updated.
        request.transient_statuses = &[404, 410];
        let advice = format!(
            "no Azure credentials: set AZURE_TENANT_ID, AZURE_CLIENT_ID, and AZURE_CLIENT_SECRET, {CERTIFICATE_FILE} \
             or {TOKEN_FILE}. Also tried: a managed identity"
        );
        metadata_token(request, &advice).await
    }
}
