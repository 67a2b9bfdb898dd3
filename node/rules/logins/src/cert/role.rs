//! Roles: which certificates can log in, and the settings of their tokens.

use conclave_access::old_names::{OldCidrs, OldNames, OldPeriod, OldTtls};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings, lifetime_s};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::Difference;
use conclave_kernel::{Context, Error, Mount, Plan, Request};
use conclave_proto::log::Txn;
use conclave_schema::{Deferred, Invalid, Payload, Request, Response, lenient};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ocsp::{self, OcspSettings, OcspSettingsRequest};
use super::parsed::{self, Certificate};
use crate::named::{self, Named, Shown};
use crate::setting::{null_if_empty, update};

/// Maximum size of a role's certificates in PEM, in bytes, and their maximum number.
const PEM_BYTES_MAX: usize = 128 * 1024;
const CERTIFICATES_MAX: usize = 16;
/// Maximum number of entries in each list, and maximum size of an entry in bytes.
const ENTRIES_MAX: usize = 256;
const ENTRY_BYTES_MAX: usize = 1_024;
/// The format version of a role that has `organizations`. Releases up to 0.3.0 refuse this version. If they could
/// read such a role, they would ignore its restriction.
const VERSION_WITH_ORGANIZATIONS: u32 = 2;
/// Deprecated field names.
const OLD_NAMES: [&str; 5] = ["policies", "ttl", "max_ttl", "period", "bound_cidrs"];

/// The body of a write to a role.
type RoleBody = (RoleRequest, TokenRequest, OldTtls, OldPeriod, OldCidrs);

#[derive(Request)]
#[api(ignored = "name ocsp_max_retries")]
pub struct RoleRequest {
    /// Trusted authorities, or one client's certificate, in PEM. A new role needs it. The first certificate
    /// decides which of the two it is.
    certificate: Option<String>,
    /// The display name of tokens. Default: the role's name.
    display_name: Option<String>,
    /// The common name must match one of these globs.
    #[api(with = bounded_list)]
    allowed_common_names: Option<Vec<String>>,
    /// A DNS name must match one of these globs.
    #[api(with = bounded_list)]
    allowed_dns_sans: Option<Vec<String>>,
    /// An email address must match one of these globs.
    #[api(with = bounded_list)]
    allowed_email_sans: Option<Vec<String>>,
    /// A URI must match one of these globs.
    #[api(with = bounded_list)]
    allowed_uri_sans: Option<Vec<String>>,
    /// An organizational unit must match one of these globs.
    #[api(with = bounded_list)]
    allowed_organizational_units: Option<Vec<String>>,
    /// The common name, a DNS name or an email address must match one of these.
    #[api(with = bounded_list)]
    allowed_names: Option<Vec<String>>,
    /// Extensions that the certificate must have, each as `OID:GLOB`.
    #[api(with = bounded_list)]
    required_extensions: Option<Vec<String>>,
    /// OIDs of extensions whose values become metadata of the token.
    #[api(with = bounded_list)]
    allowed_metadata_extensions: Option<Vec<String>>,
    #[api(flatten)]
    ocsp: OcspSettingsRequest,
    /// Older name of `token_ttl`, in seconds.
    lease: Deferred<Option<i64>>,
    /// An organization must match one of these globs.
    #[api(with = bounded_list)]
    allowed_organizations: Option<Vec<String>>,
    /// How old the `thisUpdate` of an OCSP response may be. Default: any age.
    #[api(duration)]
    ocsp_this_update_max_age: Option<u64>,
}

fn bounded_list(body: &Map<String, Value>, name: &str) -> Result<Option<Vec<String>>, Invalid> {
    let Some(list) = lenient::texts(body, name)? else { return Ok(None) };
    if list.len() > ENTRIES_MAX || list.iter().any(|entry| entry.len() > ENTRY_BYTES_MAX) {
        let message = format!("{name} has at most {ENTRIES_MAX} entries of {ENTRY_BYTES_MAX} bytes");
        return Err(Invalid::new(message));
    }
    Ok(Some(list))
}

#[derive(Response)]
pub struct RoleResponse {
    #[api(flatten)]
    token: TokenSettings,
    #[api(flatten)]
    ocsp: OcspSettings,
    certificate: String,
    display_name: String,
    allowed_names: Option<Vec<String>>,
    allowed_common_names: Option<Vec<String>>,
    allowed_dns_sans: Option<Vec<String>>,
    allowed_email_sans: Option<Vec<String>>,
    allowed_uri_sans: Option<Vec<String>>,
    allowed_organizational_units: Option<Vec<String>>,
    // This field is left out if it is empty, so that a role without it reads the same at every release.
    #[api(omit_empty)]
    allowed_organizations: Vec<String>,
    required_extensions: Option<Vec<String>>,
    allowed_metadata_extensions: Option<Vec<String>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Role {
    version: u32,
    pub name: String,
    /// PEM: certificate authorities, or one client certificate that is trusted itself.
    pub certificate: String,
    pub display_name: String,
    #[serde(default)]
    pub allowed_names: Vec<String>,
    #[serde(default)]
    pub common_names: Vec<String>,
    #[serde(default)]
    pub dns_names: Vec<String>,
    #[serde(default)]
    pub emails: Vec<String>,
    #[serde(default)]
    pub uris: Vec<String>,
    #[serde(default)]
    pub units: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub organizations: Vec<String>,
    /// Extensions that a certificate must have, each as `OID:pattern`.
    #[serde(default)]
    pub required_extensions: Vec<String>,
    /// OIDs of extensions whose values become metadata.
    #[serde(default)]
    pub metadata_extensions: Vec<String>,
    #[serde(default)]
    pub ocsp: ocsp::Settings,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    old_names: OldNames,
}

impl Named for Role {
    const KIND: Kind = Kind::CertRole;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }

    fn has_known_version(&self) -> bool {
        [Self::VERSION, VERSION_WITH_ORGANIZATIONS].contains(&self.version)
    }
}

impl Shown for Role {
    type Response = RoleResponse;

    fn show(&self) -> RoleResponse {
        RoleResponse {
            token: self.old_names.show(&self.params),
            ocsp: self.ocsp.show(),
            certificate: self.certificate.clone(),
            display_name: self.display_name.clone(),
            allowed_names: null_if_empty(&self.allowed_names),
            allowed_common_names: null_if_empty(&self.common_names),
            allowed_dns_sans: null_if_empty(&self.dns_names),
            allowed_email_sans: null_if_empty(&self.emails),
            allowed_uri_sans: null_if_empty(&self.uris),
            allowed_organizational_units: null_if_empty(&self.units),
            allowed_organizations: self.organizations.clone(),
            required_extensions: null_if_empty(&self.required_extensions),
            allowed_metadata_extensions: null_if_empty(&self.metadata_extensions),
        }
    }
}

impl Role {
    fn new(name: &str) -> Self {
        Self {
            version: Role::VERSION,
            name: name.to_owned(),
            certificate: String::new(),
            display_name: String::new(),
            allowed_names: Vec::new(),
            common_names: Vec::new(),
            dns_names: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            units: Vec::new(),
            organizations: Vec::new(),
            required_extensions: Vec::new(),
            metadata_extensions: Vec::new(),
            ocsp: ocsp::Settings::default(),
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    /// Sets the fields that the request has, also under their deprecated names.
    fn apply(&mut self, payload: Payload<'_, RoleBody>) -> Result<(), Error> {
        let (role_fields, ..) = payload.split();
        let given = role_fields.parse()?;

        self.ocsp.apply(given.ocsp, given.ocsp_this_update_max_age)?;
        update(&mut self.certificate, given.certificate);
        if let Some(display_name) = given.display_name {
            if display_name.len() > ENTRY_BYTES_MAX || display_name.chars().any(char::is_control) {
                return Err(Error::invalid("display_name is too long, or has control characters"));
            }
            self.display_name = display_name;
        }

        update(&mut self.allowed_names, given.allowed_names);
        update(&mut self.common_names, given.allowed_common_names);
        update(&mut self.dns_names, given.allowed_dns_sans);
        update(&mut self.emails, given.allowed_email_sans);
        update(&mut self.uris, given.allowed_uri_sans);
        update(&mut self.units, given.allowed_organizational_units);
        update(&mut self.organizations, given.allowed_organizations);
        update(&mut self.required_extensions, given.required_extensions);
        update(&mut self.metadata_extensions, given.allowed_metadata_extensions);

        self.version = if self.organizations.is_empty() { Self::VERSION } else { VERSION_WITH_ORGANIZATIONS };
        if !self.required_extensions.iter().all(|required| required.contains(':')) {
            return Err(Error::invalid(
                "each entry of required_extensions must be an OID, a colon and a pattern",
            ));
        }

        self.old_names.apply(&mut self.params, payload.json(), &OLD_NAMES)?;

        // `lease` is an even older name of `ttl`. It may exceed `token_max_ttl`, which limits each token anyway.
        let is_given = |name: &str| payload.json().get(name).is_some_and(|value| !value.is_null());
        if is_given("lease")
            && !is_given("token_ttl")
            && !is_given("ttl")
            && let Some(lease_s) = given.lease.get()?
        {
            self.params.ttl_s = lifetime_s(lease_s, "lease")?;
        }
        Ok(())
    }

    /// Parses the role's certificates.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the role has no certificates, or they cannot be parsed.
    pub fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let failed = || Error::invalid("failed to parse certificate");
        let parsed = parsed::parse_pem(&self.certificate).ok_or_else(failed)?;
        if parsed.is_empty() {
            return Err(failed());
        }
        Ok(parsed)
    }

    fn check(&self) -> Result<(), Error> {
        if self.certificate.len() > PEM_BYTES_MAX {
            return Err(Error::invalid(format!("certificate has at most {PEM_BYTES_MAX} bytes")));
        }
        let certificates = self.certificates()?;
        if certificates.len() > CERTIFICATES_MAX {
            return Err(Error::invalid(format!("a role has at most {CERTIFICATES_MAX} certificates")));
        }

        let first = &certificates[0];
        if !first.is_ca && !first.is_for_clients {
            return Err(Error::invalid(
                "nonCA certificates should have TLS client authentication set as an extended key usage",
            ));
        }
        Ok(())
    }

    fn warnings(&self, mount: &Mount) -> Vec<String> {
        let default_s = mount.effective_default_lease_s();
        let max_s = mount.effective_max_lease_s();
        let TokenParams { ttl_s, max_ttl_s, period_s, .. } = self.params;

        let mut warnings = Vec::new();
        if ttl_s > default_s {
            warnings.push(format!(
                "Given ttl of {ttl_s} seconds is greater than current mount/system default of \
                 {default_s} seconds"
            ));
        }
        if max_ttl_s > max_s {
            warnings.push(format!(
                "Given max_ttl of {max_ttl_s} seconds is greater than current mount/system default of \
                 {max_s} seconds"
            ));
        }
        if period_s > max_s {
            warnings.push(format!(
                "Given period of {period_s} seconds is greater than the backend's maximum TTL of \
                 {max_s} seconds"
            ));
        }
        warnings
    }
}

/// Lets a restore roll a role back, like all configuration, but warns if the role then trusts a certificate
/// that was removed after the backup. Only an operator knows whether it was removed by mistake or after a
/// leak.
pub fn merge(ctx: &mut Context<'_>, _: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(restored) = difference.load_restored::<Role>(ctx)?.map(|found| found.value) else {
        return Ok(());
    };
    let present = difference
        .load_present::<Role>(ctx)?
        .and_then(|found| found.value.certificates().ok())
        .unwrap_or_default();

    let is_dropped = |earlier: &Certificate| present.iter().all(|current| current.scope != earlier.scope);
    if difference.is_present_newer && restored.certificates().unwrap_or_default().iter().any(is_dropped) {
        let path = format!("{}certs/{}", difference.mount.map_or("", Mount::path), restored.name);
        difference.warnings.push(format!(
            "{path} trusts a certificate again that was removed from it after the backup. If that \
             certificate's key has leaked, change or delete the role again."
        ));
    }
    Ok(())
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleBody>,
) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let (mut role, revision) = named::load_or(ctx, mount.uuid(), name, || Role::new(name))?;
    role.apply(payload)?;
    if role.display_name.is_empty() {
        name.clone_into(&mut role.display_name);
    }
    role.check()?;

    let txn = named::put(ctx, mount, name, revision, &role)?;
    let warnings = role.warnings(mount);
    Ok(Plan { txn, reply: named::write_reply(warnings) })
}

#[cfg(test)]
mod tests {
    use conclave_schema::Encode;
    use serde_json::json;

    use super::*;

    #[test]
    fn earlier_releases_read_a_role_only_while_it_has_no_organizations() {
        let mut role = Role::new("web");
        for (given, version, kept) in [("corp", 2, Some(json!(["corp"]))), ("", 1, None)] {
            role.apply(Payload::new(json!({ "allowed_organizations": given }).as_object().unwrap())).unwrap();
            role.apply(Payload::new(&Map::new())).unwrap();
            let stored = serde_json::to_value(&role).unwrap();
            assert_eq!((&stored["version"], stored.get("organizations")), (&json!(version), kept.as_ref()));
            let opened: Role = serde_json::from_value(stored).unwrap();
            assert!(opened.has_known_version());
            assert_eq!(opened.show().to_json().get("allowed_organizations"), kept.as_ref());
        }
        role.version = 3;
        assert!(!role.has_known_version());
    }
}
