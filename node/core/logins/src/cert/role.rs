//! Roles: which certificates can log in, and the settings of their tokens.

use conclave_access::old_names::OldNames;
use conclave_access::params::{TokenParams, lifetime_s};
use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::Difference;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::ocsp;
use super::parsed::{self, Certificate};
use crate::named::{self, Named};

/// Maximum size of a role's certificates in PEM, in bytes, and their maximum number.
const PEM_BYTES_MAX: usize = 128 * 1024;
const CERTIFICATES_MAX: usize = 16;
/// Maximum number of entries in each list, and maximum size of an entry in bytes.
const ENTRIES_MAX: usize = 256;
const ENTRY_BYTES_MAX: usize = 1_024;
/// Fields that hold lists of texts, in the order of [`Role::lists`].
const LISTS: [&str; 9] = [
    "allowed_names",
    "allowed_common_names",
    "allowed_dns_sans",
    "allowed_email_sans",
    "allowed_uri_sans",
    "allowed_organizational_units",
    "allowed_organizations",
    "required_extensions",
    "allowed_metadata_extensions",
];
/// The version of a role that has `organizations`. Releases up to 0.3.0 refuse it, where they would ignore the field.
const VERSION_WITH_ORGANIZATIONS: u32 = 2;
/// Deprecated field names.
const OLD_NAMES: [&str; 5] = ["policies", "ttl", "max_ttl", "period", "bound_cidrs"];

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
    /// `OID:pattern`.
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

    /// In the order of [`LISTS`].
    fn lists(&mut self) -> [&mut Vec<String>; 9] {
        [
            &mut self.allowed_names,
            &mut self.common_names,
            &mut self.dns_names,
            &mut self.emails,
            &mut self.uris,
            &mut self.units,
            &mut self.organizations,
            &mut self.required_extensions,
            &mut self.metadata_extensions,
        ]
    }

    pub fn show(mut self) -> Map<String, Value> {
        let mut shown = Map::new();
        self.params.show(&mut shown);
        shown.insert("certificate".to_owned(), self.certificate.as_str().into());
        shown.insert("display_name".to_owned(), self.display_name.as_str().into());
        for (name, list) in LISTS.into_iter().zip(self.lists()) {
            shown.insert(name.to_owned(), if list.is_empty() { Value::Null } else { json!(list) });
        }
        if self.organizations.is_empty() {
            // A role that does not use it reads the same at every release.
            shown.retain(|name, _| name != "allowed_organizations");
        }
        self.ocsp.show(&mut shown);
        self.old_names.show(&mut shown);
        shown
    }

    /// Sets the fields that `body` has, also under their deprecated names.
    fn apply(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.ocsp.apply(body)?;
        if let Some(certificate) = fields::text(body, "certificate")? {
            self.certificate = certificate;
        }
        if let Some(display_name) = fields::text(body, "display_name")? {
            if display_name.len() > ENTRY_BYTES_MAX || display_name.chars().any(char::is_control) {
                return Err(Error::invalid("display_name is too long, or has control characters"));
            }
            self.display_name = display_name;
        }
        for (name, list) in LISTS.into_iter().zip(self.lists()) {
            let Some(given) = fields::texts(body, name)? else { continue };
            if given.len() > ENTRIES_MAX || given.iter().any(|entry| entry.len() > ENTRY_BYTES_MAX) {
                let message = format!("{name} has at most {ENTRIES_MAX} entries of {ENTRY_BYTES_MAX} bytes");
                return Err(Error::invalid(message));
            }
            *list = given;
        }
        self.version = if self.organizations.is_empty() { Self::VERSION } else { VERSION_WITH_ORGANIZATIONS };
        if !self.required_extensions.iter().all(|required| required.contains(':')) {
            return Err(Error::invalid(
                "each entry of required_extensions must be an OID, a colon and a pattern",
            ));
        }
        self.apply_params(body)
    }

    fn apply_params(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.old_names.apply(&mut self.params, body, &OLD_NAMES)?;
        // `lease` is an even older name of `ttl`.
        if !body.contains_key("token_ttl")
            && !body.contains_key("ttl")
            && let Some(lease_s) = fields::integer(body, "lease")?
        {
            self.params.ttl_s = lifetime_s(lease_s, "lease")?;
        }
        Ok(())
    }

    /// Parses the role's certificates.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there are none, or they cannot be parsed.
    pub fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let failed = || Error::invalid("failed to parse certificate");
        let parsed = parsed::all_of_pem(&self.certificate).ok_or_else(failed)?;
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
        let (default_s, max_s) = (mount.effective_default_lease_s(), mount.effective_max_lease_s());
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

/// A role goes back, as all configuration does. Whether it dropped a certificate by mistake or after a leak, only an operator knows.
pub fn merge(ctx: &mut Context<'_>, _: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let Some(restored) = difference.load_restored::<Role>(ctx)?.map(|found| found.value) else {
        return Ok(());
    };
    let present = difference
        .load_present::<Role>(ctx)?
        .and_then(|found| found.value.certificates().ok())
        .unwrap_or_default();
    let is_dropped = |one: &Certificate| present.iter().all(|other| other.scope != one.scope);
    if difference.is_present_newer && restored.certificates().unwrap_or_default().iter().any(is_dropped) {
        let path = format!("{}certs/{}", difference.mount.map_or("", Mount::path), restored.name);
        difference.warnings.push(format!("{path} trusts a certificate again that it has dropped since the backup. If that has leaked, change or delete the role again."));
    }
    Ok(())
}

/// Creates or updates a role.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let found = named::load::<Role>(ctx, mount.uuid(), name)?;
    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut role = found.map_or_else(|| Role::new(name), |found| found.value);
    role.apply(body)?;
    if role.display_name.is_empty() {
        name.clone_into(&mut role.display_name);
    }
    role.check()?;
    let txn = named::put(ctx, mount, name, revision, &role)?;
    let warnings = role.warnings(mount);
    let status = if warnings.is_empty() { 204 } else { 200 };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::empty(status) } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_releases_read_a_role_only_while_it_has_no_organizations() {
        let mut role = Role::new("web");
        for (given, version, kept) in [("corp", 2, Some(json!(["corp"]))), ("", 1, None)] {
            role.apply(json!({ "allowed_organizations": given }).as_object().unwrap()).unwrap();
            role.apply(&Map::new()).unwrap();
            let stored = serde_json::to_value(&role).unwrap();
            assert_eq!((&stored["version"], stored.get("organizations")), (&json!(version), kept.as_ref()));
            let opened: Role = serde_json::from_value(stored).unwrap();
            assert!(opened.has_known_version());
            assert_eq!(opened.show().get("allowed_organizations"), kept.as_ref());
        }
        role.version = 3;
        assert!(!role.has_known_version());
    }
}
