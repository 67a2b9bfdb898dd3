//! The bodies of logins.

use conclave_schema::{Choice, Deferred, Either, Invalid, Object, OneOf, Request, lenient};
use serde_json::Value;
use zeroize::Zeroizing;

use super::readers::text_if_valid;

#[derive(Request)]
#[api(client, ignored = "username")]
pub struct UserpassLogin {
    /// The user's password.
    #[api(required)]
    pub password: Option<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client, ignored = "username")]
pub struct LdapLogin {
    /// The password in the directory.
    #[api(required, bytes_max = 4_096)]
    pub password: Option<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct AppRoleLogin {
    /// The ID of the role.
    #[api(required, kind = Text)]
    pub role_id: Zeroizing<String>,
    /// One of the role's secret IDs, unless the role needs none.
    pub secret_id: Deferred<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct CertLogin {
    /// The role. Default: any that accepts the certificate.
    pub name: Option<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct JwtLogin {
    /// The role. Default: `default_role` of the mount.
    pub role: Option<String>,
    /// The signed token.
    #[api(required, with = lenient::jwt)]
    pub jwt: Option<Zeroizing<String>>,
    /// For Entra ID: an access token with which groups are fetched.
    pub distributed_claim_access_token: Deferred<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct KubernetesLogin {
    /// The role.
    #[api(required)]
    pub role: Option<String>,
    /// The token of a service account.
    #[api(required, with = lenient::jwt)]
    pub jwt: Option<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct GcpLogin {
    /// The role.
    #[api(required, with = text_if_valid)]
    pub role: Option<String>,
    /// A token of an account or instance. Its audience ends in `vault/ROLE`.
    #[api(required, with = lenient::jwt)]
    pub jwt: Option<Zeroizing<String>>,
}

/// Vault's clients also send fields that say where they run. Those are ignored, because only the token's claims
/// are trusted.
#[derive(Request)]
#[api(client, ignored = "subscription_id resource_group_name vm_name vmss_name resource_id")]
pub struct AzureLogin {
    /// The role.
    #[api(required, with = text_if_valid)]
    pub role: Option<String>,
    /// An access token of the tenant, for the configured resource.
    #[api(required, with = lenient::jwt)]
    pub jwt: Option<Zeroizing<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct AwsLogin {
    /// The role. Default: the one with the name of the IAM user or role.
    pub role: Option<String>,
    #[api(flatten)]
    pub signed: AwsSignedRequest,
}

#[derive(Request)]
#[api(client)]
pub struct AwsSignedRequest {
    /// Method of the signed `GetCallerIdentity` request.
    #[api(required)]
    pub iam_http_request_method: OneOf<AwsRequestMethod>,
    /// The URL of the signed request, in base64.
    #[api(required)]
    pub iam_request_url: String,
    /// The body of the signed request, in base64.
    #[api(required)]
    pub iam_request_body: String,
    /// The headers of the signed request: a JSON object, in base64.
    #[api(required, secret, with = object_or_text)]
    pub iam_request_headers: Either<Object, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum AwsRequestMethod {
    #[api(rename = "POST")]
    Post,
}

/// Reads the signed headers, which clients send either as an object or as text.
fn object_or_text(body: &Object, name: &str) -> Result<Either<Object, String>, Invalid> {
    match body.get(name) {
        Some(Value::Object(object)) => Ok(Either::Left(object.clone())),
        _ => Ok(Either::Right(lenient::text(body, name)?.unwrap_or_default())),
    }
}
