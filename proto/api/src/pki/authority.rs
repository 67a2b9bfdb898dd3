//! Making the certificates of roots and intermediates.

use conclave_schema::encode::View;
use conclave_schema::{Deferred, Encode, Invalid, Object, Request, Response, Value, lenient};
use ipnet::IpNet;
use zeroize::Zeroizing;

use super::certificate::{
    CsrFields, Encoding, ExportedKey, IssuerReference, KeyEncoding, KeyName, NameFields, NewKey,
    Organization, SignedCertificate, UsageFields, ValidityFields,
};

#[derive(Default, Request)]
#[api(client)]
pub struct RootRequest {
    #[api(flatten)]
    pub names: NameFields,
    #[api(flatten)]
    pub subject: Organization,
    #[api(flatten)]
    pub validity: AuthorityValidity,
    /// A name to use in place of the issuer's ID.
    pub issuer_name: String,
    #[api(flatten)]
    pub key: AuthorityKey,
    #[api(flatten)]
    pub usage: UsageFields,
    #[api(flatten)]
    pub constraints: Constraints,
    #[api(flatten)]
    pub encoding: KeyEncoding,
}

#[derive(Response)]
pub struct PkiRoot {
    #[api(flatten)]
    pub signed: SignedCertificate,
    pub issuer_id: String,
    pub issuer_name: String,
    pub key_id: String,
    pub key_name: String,
    #[api(flatten)]
    pub key: Option<ExportedKey>,
}

#[derive(Default, Request)]
#[api(client, ignored = "ttl not_before not_after")]
pub struct NewCsrRequest {
    #[api(flatten)]
    pub names: NameFields,
    #[api(flatten)]
    pub subject: Organization,
    #[api(flatten)]
    pub key: AuthorityKey,
    #[api(flatten)]
    pub usage: UsageFields,
    /// Whether the CSR asks for `CA:TRUE`, which some signers need.
    pub add_basic_constraints: bool,
    #[api(flatten)]
    pub encoding: KeyEncoding,
    #[api(duration, hidden)]
    pub not_before_duration: u64,
}

#[derive(Response)]
pub struct PkiCsr {
    /// The CSR. With the format `pem_bundle`, it includes the private key, if one is returned.
    pub csr: Zeroizing<String>,
    pub key_id: String,
    #[api(flatten)]
    pub key: Option<ExportedKey>,
}

#[derive(Default, Request)]
#[api(client, ignored = "issuer_name")]
pub struct SignIntermediateRequest {
    #[api(flatten)]
    pub input: CsrFields,
    #[api(flatten)]
    pub signer: IssuerReference,
    /// Take subject, names and extensions from the CSR.
    pub use_csr_values: bool,
    /// The subject key identifier, in hex. Default: derived from the key.
    pub skid: String,
    /// Apply the issuer's `leaf_not_after_behavior` here too.
    pub enforce_leaf_not_after_behavior: Deferred<bool>,
    /// Renew the certificate automatically for the mount that imports it. Needs `sudo`.
    pub auto_renew: bool,
    #[api(flatten)]
    pub names: NameFields,
    #[api(flatten)]
    pub subject: Organization,
    #[api(flatten)]
    pub validity: AuthorityValidity,
    #[api(flatten)]
    pub usage: UsageFields,
    #[api(flatten)]
    pub constraints: Constraints,
    #[api(flatten)]
    pub encoding: Encoding,
}

#[derive(Response)]
pub struct PkiIntermediate {
    #[api(flatten)]
    pub signed: SignedCertificate,
    /// The chain, which begins with the new certificate.
    pub ca_chain: Vec<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct AuthorityValidity {
    #[api(flatten)]
    pub period: ValidityFields,
    /// How far the start of the validity period is dated back. Default: 30s.
    #[api(duration)]
    pub not_before_duration: u64,
}

/// The key of a new authority. The request's path says whether the key is new or exists, and so which of these
/// fields are used.
#[derive(Default, Request)]
#[api(client)]
pub struct AuthorityKey {
    #[api(flatten)]
    pub new: NewKey,
    #[api(flatten)]
    pub name: KeyName,
    /// The name or ID of an existing key. Default: `default`.
    pub key_ref: Deferred<String>,
}

/// The limits on what an authority may certify.
#[derive(Default, Request)]
#[api(client)]
pub struct Constraints {
    /// How many levels of authorities may exist below this one. Default: as many as its signer allows.
    #[api(with = path_length)]
    pub max_path_length: Option<i64>,
    /// The authority may certify only host names in these domains.
    pub permitted_dns_domains: Vec<String>,
    /// The authority must not certify host names in these domains.
    pub excluded_dns_domains: Vec<String>,
    /// The authority may certify only addresses in these networks.
    #[api(with = ip_ranges, kind = Texts)]
    pub permitted_ip_ranges: Vec<IpRange>,
    /// The authority must not certify addresses in these networks.
    #[api(with = ip_ranges, kind = Texts)]
    pub excluded_ip_ranges: Vec<IpRange>,
    /// The authority may certify only these mailboxes or mail domains.
    pub permitted_email_addresses: Vec<String>,
    /// The authority must not certify these mailboxes or mail domains.
    pub excluded_email_addresses: Vec<String>,
    /// The authority may certify only URIs in these domains.
    pub permitted_uri_domains: Vec<String>,
    /// The authority must not certify URIs in these domains.
    pub excluded_uri_domains: Vec<String>,
}

/// Reads `max_path_length`. `null` counts as absent instead of as 0, because 0 is a real limit.
fn path_length(body: &Object, name: &str) -> Result<Option<i64>, Invalid> {
    if body.get(name).is_some_and(Value::is_null) { Ok(None) } else { lenient::integer(body, name) }
}

pub struct IpRange {
    pub network: IpNet,
    /// The network as a string. It is stored because [`Encode`] can only lend text, not build it.
    text: String,
}

impl From<IpNet> for IpRange {
    fn from(network: IpNet) -> Self {
        Self { network, text: network.to_string() }
    }
}

impl Encode for IpRange {
    fn view(&self) -> View<'_> {
        View::Text(&self.text)
    }
}

fn ip_ranges(body: &Object, name: &str) -> Result<Vec<IpRange>, Invalid> {
    Ok(lenient::networks(body, name)?.into_iter().flatten().map(IpRange::from).collect())
}
