//! Login methods.

mod login;
mod oidc;
pub mod readers;
mod secret_id;

pub use self::login::{
    AppRoleLogin, AwsLogin, AwsRequestMethod, AwsSignedRequest, AzureLogin, CertLogin, GcpLogin, JwtLogin,
    KubernetesLogin, LdapLogin, UserpassLogin,
};
pub use self::oidc::{OidcAuthUrl, OidcAuthUrlRequest, OidcPoll};
pub use self::secret_id::NewSecretId;
