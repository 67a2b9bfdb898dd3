//! SSH certificates and one-time passwords.

use std::collections::BTreeMap;

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use zeroize::Zeroizing;

use super::certificate::ExportedKey;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum SshCertificateType {
    User,
    Host,
}

#[derive(Default, Request)]
#[api(client)]
pub struct SshCertificateFields {
    /// Whether the certificate is for a user or a host. Default: `user`.
    pub cert_type: OneOf<SshCertificateType>,
    /// User or host names. Default for users: `default_user` of the role.
    #[api(drop_blanks)]
    pub valid_principals: Deferred<Option<Vec<String>>>,
    /// The certificate's lifetime. Default: the role's.
    #[api(duration)]
    pub ttl: u64,
    /// The ID that sshd logs, if the role lets callers choose it.
    pub key_id: String,
    /// Options such as `force-command`, added to those of the role.
    pub critical_options: BTreeMap<String, String>,
    /// Extensions such as `permit-pty`, in place of those of the role.
    pub extensions: BTreeMap<String, String>,
}

#[derive(Request)]
#[api(client)]
pub struct SshSignRequest {
    /// The key, as a line of a `.pub` file.
    #[api(required)]
    pub public_key: String,
    #[api(flatten)]
    pub certificate: SshCertificateFields,
}

#[derive(Response)]
pub struct SshSignedKey {
    /// The certificate's serial number, in hex.
    pub serial_number: String,
    pub signed_key: String,
    /// When the certificate expires, in Unix seconds.
    ///
    /// The agent uses it to know when to ask for a new certificate. Vault does not send it.
    #[api(omit_empty)]
    pub expiration: Option<u64>,
    pub issuer_id: String,
    #[api(flatten)]
    pub key: Option<ExportedKey>,
}

#[derive(Response)]
pub struct SshIssuer {
    pub issuer_id: String,
    pub issuer_name: String,
    /// A line for `TrustedUserCAKeys`.
    pub public_key: String,
}

#[derive(Request)]
#[api(client)]
pub struct SshHost {
    /// The IP address of the host.
    #[api(required)]
    pub ip: String,
}

#[derive(Request)]
#[api(client)]
pub struct SshOtpRequest {
    #[api(flatten)]
    pub host: SshHost,
    /// The user at the host. Default: the role's.
    pub username: String,
}

#[derive(Response)]
pub struct SshOtp {
    /// The one-time password.
    pub key: Zeroizing<String>,
    pub key_type: String,
    pub username: String,
    pub ip: String,
    pub port: u16,
}
