//! Second factors: methods, secrets, enforcements, and the completion of a login.

use conclave_schema::{Choice, Deferred, OneOf, Request, Response, Value};
use zeroize::Zeroizing;

#[derive(Default, Request)]
#[api(client, ignored = "method_id")]
pub struct TotpMethodRequest {
    /// The name under which authenticator apps show the account.
    #[api(required)]
    pub issuer: String,
    #[api(flatten)]
    pub name: MfaMethodName,
    #[api(flatten)]
    pub scheme: TotpScheme,
    /// The size of a secret in bytes. Default: 20.
    pub key_size: Option<i64>,
    /// The width of the QR code in pixels. Default: 200.
    pub qr_size: Option<i64>,
    /// The number of wrong passcodes after which an entity must wait. Default: 5.
    pub max_validation_attempts: i64,
}

/// The name of an MFA method. It is a struct of its own, because an update of an unknown method parses only this
/// field.
#[derive(Default, Request)]
#[api(client)]
pub struct MfaMethodName {
    /// A unique name, which logins can use instead of the ID.
    pub method_name: String,
}

/// How the passcodes of a method, or of an imported secret, are computed.
#[derive(Default, Request)]
#[api(client)]
pub struct TotpScheme {
    /// The hash of the passcodes. Default: `SHA1`.
    pub algorithm: Option<OneOf<TotpAlgorithm>>,
    /// The length of a passcode, 6 or 8. Default: 6.
    pub digits: Option<i64>,
    /// How often the passcode changes. Default: 30s.
    #[api(duration)]
    pub period: Option<i64>,
    /// By how many periods a device's clock may be off, 0 or 1. Default: 1.
    pub skew: Option<i64>,
}

/// The hash that passcodes are computed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum TotpAlgorithm {
    #[api(rename = "SHA1")]
    Sha1,
    #[api(rename = "SHA256")]
    Sha256,
    #[api(rename = "SHA512")]
    Sha512,
}

#[derive(Response)]
pub struct TotpMethod {
    pub id: String,
    pub name: String,
    #[api(rename = "type")]
    pub kind: String,
    pub issuer: String,
    pub algorithm: OneOf<TotpAlgorithm>,
    pub digits: u32,
    /// In seconds.
    pub period: u64,
    pub skew: u64,
    /// In bytes.
    pub key_size: usize,
    /// In pixels.
    pub qr_size: usize,
    pub max_validation_attempts: u64,
    pub namespace_id: String,
    pub namespace_path: String,
}

#[derive(Request, Response)]
#[api(client)]
pub struct TotpMethodId {
    /// The ID of the TOTP method.
    #[api(required)]
    pub method_id: String,
}

/// The body of `admin-generate` and `admin-destroy`.
#[derive(Request)]
#[api(client)]
pub struct TotpAdminRequest {
    #[api(flatten)]
    pub method: TotpMethodId,
    /// The ID of the entity.
    #[api(required)]
    pub entity_id: String,
}

/// A secret as authenticator apps read it.
#[derive(Response)]
pub struct TotpSecret {
    pub url: Zeroizing<String>,
    /// The QR code of `url`, as PNG in base64. Empty if the method's `qr_size` is 0.
    pub barcode: Zeroizing<String>,
}

/// A secret for a person who sets up their own second factor.
#[derive(Response)]
pub struct TotpOffer {
    pub url: Zeroizing<String>,
    /// The QR code of `url`, as PNG in base64. Empty if the method's `qr_size` is 0.
    pub barcode: Zeroizing<String>,
    /// The secret, in base32. It is stored only when a request sends it back as `totp_secret`.
    pub secret: Zeroizing<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct EnrolmentRequest {
    /// The secret that was offered, which the authenticator app now has.
    #[api(required)]
    pub totp_secret: Option<Zeroizing<String>>,
    /// The code that the app shows for that secret.
    #[api(required)]
    pub passcode: Deferred<Zeroizing<String>>,
}

#[derive(Default, Request)]
#[api(client, ignored = "name")]
pub struct LoginEnforcementRequest {
    /// The methods of which a login must pass one.
    #[api(required)]
    pub mfa_method_ids: Option<Vec<String>>,
    /// Require a second factor at the auth mounts with these accessors.
    pub auth_method_accessors: Option<Vec<String>>,
    /// Require a second factor at all auth mounts of these types.
    pub auth_method_types: Option<Vec<String>>,
    /// Require a second factor of these entities.
    pub identity_entity_ids: Option<Vec<String>>,
    /// Require a second factor of the members of these groups.
    pub identity_group_ids: Option<Vec<String>>,
}

#[derive(Request)]
#[api(client)]
pub struct MfaValidateRequest<'a> {
    /// The ID from the login's `mfa_requirement`.
    #[api(required)]
    pub mfa_request_id: String,
    /// For each method's ID or name, a list with its passcode.
    #[api(required)]
    pub mfa_payload: Option<&'a Value>,
}
