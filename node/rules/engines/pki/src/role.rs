//! A role: which certificates its clients may have.

use std::sync::Arc;

use conclave_api::pki::{KeyAlgorithm, Organization, UsageFields};
use conclave_kernel::{Context, Error, Mount, Stored, stored};
use conclave_keys::key_type::{Family, KeyType};
use conclave_schema::{Choice, Invalid, Object, OneOf, Request, Response, Value, lenient};
use serde::{Deserialize, Serialize};

use crate::ROLE_RECORDS;
use crate::catalog::DEFAULT;
use crate::x509::der;
use crate::x509::extension::{self, Extension, KeyUsage, Policy};
use crate::x509::name::{self, GeneralName};
use crate::x509::signature::{PublicKey, key_algorithm};

const PERMIT: &str = "permit";
/// How far certificates are backdated by default, for verifiers whose clocks are behind.
pub const BACKDATING_S: u64 = 30;

/// The type of key that a role accepts.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum RoleKeyType {
    Rsa,
    Ec,
    Ed25519,
    Any,
}

/// Where the attribute `serialNumber` of a subject may come from.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum SerialNumberSource {
    /// The request's field, or else the CSR.
    #[api(rename = "json-csr")]
    JsonOrCsr,
    /// Only the request's field.
    Json,
}

/// Whether a request may choose when its certificate becomes valid.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum NotBeforeBound {
    Permit,
    Forbid,
    /// The chosen time must not be further back than the role's `not_before_duration`.
    Duration,
}

/// A stored role. Its fields have the names and types that the API has. Durations are seconds.
///
/// As in Vault, `null` turns a flag off. The flags that restrict a certificate return to their default
/// instead.
#[derive(Clone, Serialize, Deserialize, Request, Response)]
#[serde(default)]
#[api(settings, ignored = "name backend allow_token_displayname")]
pub struct Role {
    /// The issuer that signs. Default: `default`.
    pub issuer_ref: String,
    /// Lifetime of a certificate if the request gives no `ttl`. Default: the mount's.
    #[api(duration)]
    pub ttl: u64,
    /// Limit of `ttl` in requests. Default: the mount's.
    #[api(duration)]
    pub max_ttl: u64,
    /// Domains for the names in certificates. They take effect only with an option such as `allow_subdomains`.
    pub allowed_domains: Vec<String>,
    /// Whether to allow the `allowed_domains` themselves.
    pub allow_bare_domains: bool,
    /// Whether to allow subdomains of `allowed_domains`.
    pub allow_subdomains: bool,
    /// Whether `*` in `allowed_domains` matches any text.
    pub allow_glob_domains: bool,
    /// Whether to fill in identity templates in `allowed_domains`.
    pub allowed_domains_template: bool,
    /// Whether a value that is filled into an identity template may contain `*`.
    pub allow_globs_in_identity_templates: bool,
    /// Whether to allow names in all domains.
    pub allow_any_name: bool,
    /// Whether to allow `localhost`. Default: true.
    pub allow_localhost: bool,
    /// Whether to allow names such as `*.example.com`. Default: true.
    pub allow_wildcard_certificates: bool,
    /// Whether names must be well-formed host names. Default: true.
    #[api(null_is_default)]
    pub enforce_hostnames: bool,
    /// Whether to allow IP addresses. Default: true.
    pub allow_ip_sans: bool,
    /// Networks that IP addresses must be in. Default: any.
    pub allowed_ip_sans_cidr: Vec<String>,
    /// Allowed URIs, as globs.
    pub allowed_uri_sans: Vec<String>,
    /// Whether to fill in identity templates in `allowed_uri_sans`.
    pub allowed_uri_sans_template: bool,
    /// Allowed other names, each as `OID;UTF8:GLOB`, or `*`.
    pub allowed_other_sans: Vec<String>,
    /// Allowed values of the subject's `serialNumber`, as globs.
    pub allowed_serial_numbers: Vec<String>,
    /// Allowed values of the subject's `UID`, as globs.
    pub allowed_user_ids: Vec<String>,
    /// Whether each certificate needs a common name. Default: true.
    #[api(null_is_default)]
    pub require_cn: bool,
    /// What the common name may be: `hostname`, `email` (default: both), or `disabled` for any text.
    #[api(null_is_default)]
    pub cn_validations: Vec<String>,
    /// Whether to take the common name from a CSR. Default: true.
    pub use_csr_common_name: bool,
    /// Whether to take the alternative names from a CSR. Default: true.
    pub use_csr_sans: bool,
    /// Where the subject's `serialNumber` may come from. With `json`, it never comes from a CSR.
    ///
    /// OpenBao lacks this field, so a response shows it only if it is set.
    #[api(omit_empty)]
    pub serial_number_source: OneOf<SerialNumberSource>,
    /// Type of the certificates' keys. Default: `rsa`.
    pub key_type: OneOf<RoleKeyType>,
    /// Size of new keys, and the minimum size of the key in a CSR. Default: 2048 for RSA, 256 for EC.
    #[api(null_is_default, duration, kind = Integer)]
    pub key_bits: u64,
    /// Whether certificates are for TLS servers. Default: true.
    #[api(null_is_default)]
    pub server_flag: bool,
    /// Whether certificates are for TLS clients. Default: true.
    #[api(null_is_default)]
    pub client_flag: bool,
    /// Whether certificates are for signing code.
    pub code_signing_flag: bool,
    /// Whether certificates are for S/MIME.
    pub email_protection_flag: bool,
    /// Certificate policies, as OIDs.
    #[api(with = policy_identifiers)]
    pub policy_identifiers: Vec<String>,
    /// Whether to add basic constraints that say `CA:FALSE`.
    pub basic_constraints_valid_for_non_ca: bool,
    /// A fixed start of validity for all certificates.
    #[api(kind = Time)]
    pub not_before: String,
    /// Whether requests may set `not_before`: `permit` (default), `forbid`, or `duration` for within `not_before_duration`.
    pub not_before_bound: OneOf<NotBeforeBound>,
    /// A fixed expiry for all certificates.
    #[api(kind = Time)]
    pub not_after: String,
    /// Whether requests may set `not_after`: `permit` (default), `forbid`, `ttl-limited`, or the latest time allowed.
    pub not_after_bound: String,
    /// Whether each certificate gets a lease. Revoking the lease revokes the certificate.
    pub generate_lease: bool,
    /// Whether certificates are not stored. To revoke one, a client must then send the whole certificate.
    pub no_store: bool,
    /// How far the start of validity is dated back. Default: 30s.
    #[api(duration)]
    pub not_before_duration: u64,
    #[serde(flatten)]
    #[api(flatten)]
    pub subject: Organization,
    #[serde(flatten)]
    #[api(flatten)]
    pub usage: UsageFields,
    /// Always false.
    ///
    /// Vault shows it, though no client can set it.
    #[serde(skip)]
    #[api(read_only)]
    pub allow_token_displayname: bool,
}

/// Parses the field `policy_identifiers`. Policies with qualifiers arrive as JSON in a string, which must not
/// be split at its commas like other lists.
fn policy_identifiers(body: &Object, name: &str) -> Result<Vec<String>, Invalid> {
    match body.get(name).and_then(Value::as_str).map(serde_json::from_str::<Vec<Policy>>) {
        Some(Ok(policies)) => {
            Ok(policies.iter().map(|policy| serde_json::to_string(policy).unwrap_or_default()).collect())
        }
        _ => Ok(lenient::filled_texts(body, name)?.unwrap_or_default()),
    }
}

impl Default for Role {
    fn default() -> Self {
        Self {
            issuer_ref: DEFAULT.to_owned(),
            ttl: 0,
            max_ttl: 0,
            not_before: String::new(),
            not_before_bound: NotBeforeBound::Permit.into(),
            not_before_duration: BACKDATING_S,
            not_after: String::new(),
            not_after_bound: PERMIT.to_owned(),
            allow_any_name: false,
            allow_localhost: true,
            allowed_domains: Vec::new(),
            allowed_domains_template: false,
            allow_bare_domains: false,
            allow_subdomains: false,
            allow_glob_domains: false,
            allow_globs_in_identity_templates: false,
            allow_wildcard_certificates: true,
            enforce_hostnames: true,
            allow_ip_sans: true,
            allowed_ip_sans_cidr: Vec::new(),
            allowed_uri_sans: Vec::new(),
            allowed_uri_sans_template: false,
            allowed_other_sans: Vec::new(),
            allowed_serial_numbers: Vec::new(),
            allowed_user_ids: Vec::new(),
            cn_validations: ["email", "hostname"].map(str::to_owned).into(),
            require_cn: true,
            use_csr_common_name: true,
            use_csr_sans: true,
            serial_number_source: OneOf::default(),
            key_type: RoleKeyType::Rsa.into(),
            key_bits: 0,
            usage: UsageFields::of_leaf(),
            server_flag: true,
            client_flag: true,
            code_signing_flag: false,
            email_protection_flag: false,
            policy_identifiers: Vec::new(),
            basic_constraints_valid_for_non_ca: false,
            subject: Organization::default(),
            generate_lease: false,
            no_store: false,
            allow_token_displayname: false,
        }
    }
}

impl Role {
    /// Returns the role for requests that name none. It accepts any key, and adds no extended key usage that
    /// the request does not ask for.
    pub fn unrestricted() -> Self {
        Self {
            key_type: RoleKeyType::Any.into(),
            server_flag: false,
            client_flag: false,
            require_cn: false,
            ..Self::default()
        }
    }

    pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Arc<Self>>>, Error> {
        stored::load_shared(ctx.view, ctx.barrier, &record_key(ctx, mount_uuid, name))
    }

    pub fn names(ctx: &Context<'_>, mount_uuid: &str) -> Result<Vec<String>, Error> {
        stored::names_below(ctx.view, ctx.barrier, &ROLE_RECORDS.key(ctx.barrier, mount_uuid, &[]), 0)
    }

    /// Validates a role before it is stored, fills in defaults, and brings its fields into canonical form.
    pub fn normalize(&mut self) -> Result<(), Error> {
        if self.max_ttl > 0 && self.ttl > self.max_ttl {
            return Err(Error::invalid("\"ttl\" value must be less than \"max_ttl\" value"));
        }

        if self.key_type != RoleKeyType::Any {
            self.key_bits = key_bits(self.key_algorithm(), self.key_bits)?;
        }
        if self.issuer_ref.is_empty() {
            DEFAULT.clone_into(&mut self.issuer_ref);
        }
        if self.not_after_bound.is_empty() {
            PERMIT.clone_into(&mut self.not_after_bound);
        }

        let Some(not_before_bound) = self.not_before_bound.known_or(NotBeforeBound::Permit) else {
            return Err(Error::invalid("not_before_bound must be permit, forbid or duration"));
        };
        self.not_before_bound = not_before_bound.into();
        if self.serial_number_source.known_or(SerialNumberSource::JsonOrCsr).is_none() {
            return Err(Error::invalid("serial_number_source must be json or json-csr"));
        }

        // The times are parsed here only to refuse malformed ones.
        self.latest_end_s()?;
        der::time_of_field("not_before", &self.not_before)?;
        der::time_of_field("not_after", &self.not_after)?;

        self.cn_validations.iter_mut().for_each(|kind| kind.make_ascii_lowercase());
        if self.cn_validations.is_empty() {
            self.cn_validations = Self::default().cn_validations;
        }
        if self.cn_validations != ["disabled"]
            && !self.cn_validations.iter().all(|kind| kind == "email" || kind == "hostname")
        {
            return Err(Error::invalid(
                "cn_validations must be disabled alone, or any of email and hostname",
            ));
        }

        for range in &mut self.allowed_ip_sans_cidr {
            let parsed = range.trim().parse::<ipnet::IpNet>();
            *range = parsed
                .map_err(|_| Error::invalid("allowed_ip_sans_cidr must have networks, such as 10.0.0.0/8"))?
                .trunc()
                .to_string();
        }
        if self.allowed_other_sans != ["*"] {
            for other in &self.allowed_other_sans {
                GeneralName::parse_other(other)?;
            }
        }

        // Encode the subject and the extensions now, so that a mistake fails this write and not a later
        // issuance.
        self.subject_parts()?;
        self.extended_key_usage()?;
        extension::policies(&self.policy_identifiers)?;
        self.check_signature_bits()
    }

    /// Returns a warning if the role's `country` has a value that is not a country code.
    pub fn subject_warning(&self) -> Option<String> {
        let is_code = |country: &String| country.is_empty() || (country.len() == 2 && country.is_ascii());
        if self.subject.country.iter().all(is_code) {
            return None;
        }
        let warning =
            "country should be a code of two letters, such as DE: strict verifiers refuse others (RFC 5280)";
        Some(warning.to_owned())
    }

    /// Returns the relative distinguished names that the role adds to a subject, in Vault's order.
    pub fn subject_parts(&self) -> Result<Vec<Vec<u8>>, Error> {
        let mut parts = Vec::new();
        for (attribute, values) in [
            (name::COUNTRY, &self.subject.country),
            (name::PROVINCE, &self.subject.province),
            (name::LOCALITY, &self.subject.locality),
            (name::STREET, &self.subject.street_address),
            (name::POSTAL_CODE, &self.subject.postal_code),
            (name::ORGANIZATION, &self.subject.organization),
            (name::UNIT, &self.subject.ou),
        ] {
            for value in values.iter().filter(|value| !value.is_empty()) {
                let part = attribute.encode(value)?;
                if !parts.contains(&part) {
                    parts.push(part);
                }
            }
        }
        Ok(parts)
    }

    pub fn check_signature_bits(&self) -> Result<(), Error> {
        match self.usage.signature_bits {
            0 | 256 | 384 | 512 => Ok(()),
            _ => Err(Error::invalid(
                "unsupported hash signature algorithm: signature_bits must be 0, 256, 384 or 512",
            )),
        }
    }

    /// Returns the time in `not_after_bound`, or `None` if that field has a keyword.
    pub fn latest_end_s(&self) -> Result<Option<i64>, Error> {
        match self.not_after_bound.as_str() {
            PERMIT | "forbid" | "ttl-limited" => Ok(None),
            text => der::time_of_field("not_after_bound, unless it is permit, forbid or ttl-limited,", text),
        }
    }

    /// Returns the lifetime of a certificate if the request gives no `ttl`.
    pub fn default_ttl_s(&self, mount: &Mount) -> u64 {
        if self.ttl > 0 { self.ttl } else { mount.effective_default_lease_s() }
    }

    pub fn max_ttl_s(&self, mount: &Mount) -> u64 {
        if self.max_ttl > 0 { self.max_ttl } else { mount.effective_max_lease_s() }
    }

    /// Returns the algorithm that `key_type` names, or `None` if it is `any` or unknown.
    pub fn key_algorithm(&self) -> Option<KeyAlgorithm> {
        match self.key_type.known()? {
            RoleKeyType::Rsa => Some(KeyAlgorithm::Rsa),
            RoleKeyType::Ec => Some(KeyAlgorithm::Ec),
            RoleKeyType::Ed25519 => Some(KeyAlgorithm::Ed25519),
            RoleKeyType::Any => None,
        }
    }

    /// Refuses the key of a CSR if its type differs from the role's, or if it is too small.
    pub fn check_key(&self, key: &PublicKey) -> Result<(), Error> {
        if self.key_type == RoleKeyType::Any {
            return Ok(());
        }

        if self.key_algorithm() != Some(key_algorithm(key.family())) {
            return Err(Error::invalid(format!("role requires keys of type {}", self.key_type)));
        }
        if key.family() != Family::Ed25519 && key.bits < self.key_bits {
            return Err(Error::invalid(format!(
                "role requires a minimum of a {}-bit key, but CSR's key is {} bits",
                self.key_bits, key.bits
            )));
        }
        Ok(())
    }

    /// Builds the extended key usage extension from the role's flags and lists.
    fn extended_key_usage(&self) -> Result<Option<Extension>, Error> {
        let flags = [
            (self.server_flag, "ServerAuth"),
            (self.client_flag, "ClientAuth"),
            (self.code_signing_flag, "CodeSigning"),
            (self.email_protection_flag, "EmailProtection"),
        ];
        let flagged = flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name));
        let names: Vec<&str> = flagged.chain(self.usage.ext_key_usage.iter().map(String::as_str)).collect();
        extension::extended_key_usage(&names, &self.usage.ext_key_usage_oids)
    }

    /// Returns the extensions that say what the role's certificates may be used for.
    pub fn extensions(&self, family: Family, is_authority: bool) -> Result<Vec<Extension>, Error> {
        let mut extensions = Vec::new();
        extensions.extend(KeyUsage::from_names(&self.usage.key_usage).extension(family, is_authority)?);
        extensions.extend(self.extended_key_usage()?);
        if self.basic_constraints_valid_for_non_ca && !is_authority {
            extensions.push(extension::leaf_constraints());
        }
        extensions.extend(extension::policies(&self.policy_identifiers)?);
        Ok(extensions)
    }
}

pub fn record_key(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Vec<u8> {
    ROLE_RECORDS.key(ctx.barrier, mount_uuid, &[name])
}

/// Validates a key size and returns it. The size 0 selects the algorithm's default. `algorithm` is `None` if
/// the client has named an unknown one, which is refused.
fn key_bits(algorithm: Option<KeyAlgorithm>, bits: u64) -> Result<u64, Error> {
    use KeyAlgorithm::{Ec, Ed25519, Rsa};

    let Some(algorithm) = algorithm else {
        return Err(Error::invalid("unknown key type: key_type must be rsa, ec or ed25519"));
    };
    match (algorithm, bits) {
        (Rsa, 0) => Ok(2_048),
        (Ec, 0) => Ok(256),
        (Rsa, 2_048 | 3_072 | 4_096 | 8_192) | (Ec, 224 | 256 | 384 | 521) | (Ed25519, _) => Ok(bits),
        (Rsa, ..2_048) => Err(Error::invalid("RSA keys < 2048 bits are unsafe and not supported")),
        (Rsa | Ec, _) => Err(Error::invalid(
            "unsupported bit length: key_bits is 2048, 3072 or 4096 for rsa, and 256, 384 or 521 for ec",
        )),
    }
}

/// Returns the type of key to generate for the fields `key_type` and `key_bits`. `algorithm` is `None` if
/// `key_type` is unknown, which is refused.
pub fn generated_type(algorithm: Option<KeyAlgorithm>, bits: u64) -> Result<KeyType, Error> {
    match (algorithm, key_bits(algorithm, bits)?) {
        (Some(KeyAlgorithm::Ed25519), _) => Ok(KeyType::Ed25519),
        (_, 256) => Ok(KeyType::EcdsaP256),
        (_, 384) => Ok(KeyType::EcdsaP384),
        (_, 521) => Ok(KeyType::EcdsaP521),
        (_, 2_048) => Ok(KeyType::Rsa2048),
        (_, 3_072) => Ok(KeyType::Rsa3072),
        (_, 4_096) => Ok(KeyType::Rsa4096),
        _ => Err(Error::invalid(
            "keys of 224 and of 8192 bits are not generated here: choose another key_bits",
        )),
    }
}
