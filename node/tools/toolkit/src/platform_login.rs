//! The logins with this machine's identity in Google Cloud or Azure: a token that the platform signs.

use conclave_api::auth::{AzureLogin, GcpLogin};
use conclave_client::{Request, Secret};
use conclave_cloud::{Variables, azure, google};

use crate::failure::Failure;

/// The default lifetime of a JWT in Vault's roles, in seconds.
const JWT_LIFETIME_S: u64 = 900;
const AZURE_RESOURCE: &str = "https://management.azure.com/";

/// The settings of a Google Cloud login. It has no `Debug`, because it may hold a key.
pub struct Gcp {
    pub role: String,
    /// `iam` or `gce`. The default is `iam` if an account or its credentials are available.
    pub kind: Option<String>,
    pub service_account: Option<String>,
    /// The path of a credentials file, or its JSON.
    pub credentials: Option<String>,
    pub jwt_lifetime_s: Option<u64>,
}

impl Gcp {
    pub async fn request(self, mount: &str) -> Result<Request, Failure> {
        let chain = google::Chain::new(self.credentials.map(Secret::new), Variables::of_process());
        let audience = format!("http://vault/{}", self.role);
        let account = self.service_account.as_deref().filter(|account| *account != "default");
        let lifetime_s = self.jwt_lifetime_s.unwrap_or(JWT_LIFETIME_S);
        let jwt = match self.kind.as_deref() {
            Some("gce") => chain.instance_identity(account, &audience).await?,
            None | Some("iam") => chain.account_identity(account, &audience, lifetime_s).await?,
            Some(_) => return Err(Failure::usage("the type of a gcp login must be iam or gce")),
        };

        let login = GcpLogin { role: Some(self.role), jwt: Some(jwt.expose().clone().into()) };
        Ok(Request::put(format!("auth/{mount}/login"), login.to_body()))
    }
}

/// The settings of an Azure login.
pub struct Azure {
    pub role: String,
    /// The resource that the token is for, which must match the mount's settings.
    pub resource: Option<String>,
    pub client_id: Option<String>,
    pub object_id: Option<String>,
    /// Whether a client secret or a workload identity from environment variables may be used. Otherwise only
    /// a managed identity is used.
    pub from_environment: bool,
}

impl Azure {
    pub async fn request(self, mount: &str) -> Result<Request, Failure> {
        if self.client_id.is_some() && self.object_id.is_some() {
            return Err(Failure::usage("only one of object_id and client_id can be given"));
        }

        let options = azure::Options {
            cloud: azure::Cloud::PUBLIC,
            resource: self.resource.unwrap_or_else(|| AZURE_RESOURCE.to_owned()),
            method: (!self.from_environment).then_some(azure::Method::ManagedIdentity),
            tenant_id: None,
            client_id: self.client_id,
            client_secret: None,
            resource_id: None,
        };
        let chain = azure::Chain::new(options, Variables::of_process()).with_object_id(self.object_id);
        let jwt = chain.token().await?;

        let login = AzureLogin { role: Some(self.role), jwt: Some(jwt.expose().clone().into()) };
        Ok(Request::put(format!("auth/{mount}/login"), login.to_body()))
    }
}
