//! `sign` and `issue`: checks a request against its role, and signs.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::{Subject, template};
use conclave_api::pki::{
    ExportedKey, SshCertificateFields, SshCertificateType, SshSignRequest, SshSignedKey,
};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, stored};
use conclave_keys::hash::HashAlgorithm;
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request};
use ssh_key::certificate::{Builder, CertType};
use ssh_key::public::KeyData;
use ssh_key::{HashAlg, PublicKey};

use crate::issuer::{self, Issuer};
use crate::key::{self, NewKey};
use crate::records::items;
use crate::revocation::IssuedCertificate;
use crate::role::{self, CaRole, Role, RsaAlgorithm};

/// OpenSSH's limit for the number of principals in a certificate.
const PRINCIPALS_MAX: usize = 256;
const OPTIONS_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 4_096;
const RSA_BITS: std::ops::RangeInclusive<i64> = 2_048..=16_384;

type Options = BTreeMap<String, String>;

#[derive(Request)]
pub struct IssueRequest {
    #[api(flatten)]
    certificate: SshCertificateFields,
    #[api(flatten)]
    key: NewKey,
}

/// Refuses options that are too many, too long or without a name, and returns a copy of them.
fn check_options(given: &Options, field: &str) -> Result<Options, Error> {
    let is_malformed =
        |(name, value): (&String, &String)| name.is_empty() || name.len() + value.len() > TEXT_BYTES_MAX;
    if given.len() > OPTIONS_MAX || given.iter().any(is_malformed) {
        return Err(Error::invalid(format!(
            "{field} has at most {OPTIONS_MAX} entries of {TEXT_BYTES_MAX} bytes"
        )));
    }
    Ok(given.clone())
}

/// Checks one caller's request against a role.
struct Rules<'a> {
    role: &'a CaRole,
    request: &'a Request<'a>,
    given: &'a SshCertificateFields,
    /// The caller's identity, from which templates are filled.
    subject: Subject,
}

impl Rules<'_> {
    /// Splits a comma-separated list, and fills in its templates if `is_template` is set. A filled value
    /// cannot add items or wildcards unless the role allows that.
    fn expand_list(&self, list: &str, is_template: bool) -> BTreeSet<String> {
        let allows_commas = self.role.allow_commas_in_identity_templates;
        let allows_wildcards = self.role.allow_wildcards_in_identity_templates;
        let accepts = |value: &str| {
            (allows_commas || !value.contains(',')) && (allows_wildcards || !value.contains(['*', '?']))
        };

        let filled = items(list).filter_map(|item| {
            if is_template { template::fill(item, &self.subject, accepts) } else { Some(item.to_owned()) }
        });
        filled.flat_map(|item| items(&item).map(str::to_owned).collect::<Vec<_>>()).collect()
    }

    fn cert_type(&self) -> Result<CertType, Error> {
        match self.given.cert_type.known_or(SshCertificateType::User) {
            Some(SshCertificateType::User) if self.role.allow_user_certificates => Ok(CertType::User),
            Some(SshCertificateType::Host) if self.role.allow_host_certificates => Ok(CertType::Host),
            Some(_) => Err(Error::invalid("this cert_type is not allowed by role")),
            None => Err(Error::invalid("cert_type must be either 'user' or 'host'")),
        }
    }

    /// Returns the principals that the request asks for, or else the role's default user.
    fn requested_principals(&self, cert_type: CertType) -> Result<BTreeSet<String>, Error> {
        let role = self.role;
        // An empty list counts as absent, because hvac sends one by default.
        let given = self.given.valid_principals.get()?.filter(|given| !given.is_empty());
        let uses_default = given.is_none() && cert_type != CertType::Host && !role.default_user.is_empty();
        let principals = match given {
            Some(given) => self.expand_list(&given.join(","), false),
            None if uses_default => self.expand_list(&role.default_user, role.default_user_template),
            None => BTreeSet::new(),
        };

        // Older servers accept a certificate without principals for every user. Even if the role allows such
        // certificates, a template whose value is missing must not produce one.
        if principals.is_empty() && (uses_default || !role.allow_empty_principals) {
            return Err(Error::invalid(
                "refusing to issue unsafe, globally-valid certificate with no principals specified; set valid_principals or default_user",
            ));
        }
        Ok(principals)
    }

    /// Returns the certificate's principals, and fails if the role does not allow all of them.
    fn principals(&self, cert_type: CertType) -> Result<BTreeSet<String>, Error> {
        let role = self.role;
        let wanted = self.requested_principals(cert_type)?;

        let is_host = cert_type == CertType::Host;
        let (list, is_template) = if is_host {
            (&role.allowed_domains, role.allowed_domains_template)
        } else {
            (&role.allowed_users, role.allowed_users_template)
        };
        let allowed = self.expand_list(list, is_template);
        let is_subdomain = |name: &str| {
            allowed.iter().any(|domain| {
                name.strip_suffix(domain.as_str())
                    .is_some_and(|front| front.len() > 1 && front.ends_with('.'))
            })
        };
        let is_allowed = |name: &String| {
            if name.len() > TEXT_BYTES_MAX || name.chars().any(char::is_control) {
                false
            } else if list == "*" {
                true
            } else if is_host {
                (role.allow_bare_domains && allowed.contains(name))
                    || (role.allow_subdomains && is_subdomain(name))
            } else {
                allowed.contains(name)
            }
        };

        if wanted.len() > PRINCIPALS_MAX || !wanted.iter().all(is_allowed) {
            return Err(Error::invalid(format!(
                "valid_principals has a name that the role does not allow, or more than {PRINCIPALS_MAX}"
            )));
        }
        Ok(wanted)
    }

    /// Returns the certificate's critical options. Options restrict a certificate, so a request can add to
    /// the role's defaults, but can replace only those that the role allows by name.
    fn critical_options(&self) -> Result<Options, Error> {
        let mut options = self.role.default_critical_options.clone();
        let allowed = &self.role.allowed_critical_options;
        for (name, value) in check_options(&self.given.critical_options, "critical_options")? {
            let is_listed = items(allowed).any(|item| item == name);
            let may_add = allowed.is_empty() || items(allowed).any(|item| item == "*");
            let is_added = may_add && options.get(&name).is_none_or(|default| *default == value);
            if !is_listed && !is_added {
                return Err(Error::invalid(
                    "critical_options has an option that is not on the role's allowed list",
                ));
            }
            options.insert(name, value);
        }
        Ok(options)
    }

    /// Returns the requested extensions, or the role's defaults if the request has none.
    fn extensions(&self, warnings: &mut Vec<String>) -> Result<Options, Error> {
        let role = self.role;
        let given = check_options(&self.given.extensions, "extensions")?;
        let is_listed = |name: &String| items(&role.allowed_extensions).any(|item| item == name);
        if role.allowed_extensions != "*" && !given.keys().all(is_listed) {
            return Err(Error::invalid("extensions has an extension that is not on the role's allowed list"));
        }

        if !given.is_empty() {
            return Ok(given);
        }
        if !role.default_extensions_template {
            return Ok(role.default_extensions.clone());
        }

        let fill = |(name, value): (&String, &String)| {
            Some((name.clone(), template::fill(value, &self.subject, |_| true)?))
        };
        let filled: Options = role.default_extensions.iter().filter_map(fill).collect();
        if filled.len() < role.default_extensions.len() {
            warnings.push("Extensions were left out, because the caller's identity lacks a value that their templates name.".to_owned());
        }
        Ok(filled)
    }

    fn ttl_s(&self, mount: &Mount) -> Result<u64, Error> {
        let max_s = if self.role.max_ttl > 0 { self.role.max_ttl } else { mount.effective_max_lease_s() };
        let default_s = match (self.role.ttl, self.cert_type()?) {
            (0, CertType::User) => mount.default_session_s(),
            (0, CertType::Host) => mount.effective_default_lease_s(),
            (ttl_s, _) => ttl_s,
        };
        match self.given.ttl {
            0 => Ok(default_s.min(max_s)),
            ttl_s if ttl_s <= max_s => Ok(ttl_s),
            _ => Err(Error::invalid(format!("ttl is larger than maximum allowed {max_s}"))),
        }
    }

    /// Returns the key ID that the request chooses, or `None` if the ID is to be built from the role's
    /// format.
    fn given_key_id(&self) -> Result<Option<String>, Error> {
        let id = &self.given.key_id;
        if id.is_empty() {
            return Ok(None);
        }

        if !self.role.allow_user_key_ids || id.len() > TEXT_BYTES_MAX || id.chars().any(char::is_control) {
            return Err(Error::invalid(
                "setting key_id is not allowed by role, or it is too long or has control characters",
            ));
        }
        Ok(Some(id.clone()))
    }

    /// Builds the key ID from the role's format.
    fn default_key_id(&self, key: &PublicKey) -> Result<String, Error> {
        let name = self.request.requester.display_name;
        let format = match self.role.key_id_format.as_str() {
            "" if name.is_empty() => "vault-{{public_key_hash}}",
            "" => "vault-{{token_display_name}}-{{public_key_hash}}",
            format => format,
        };
        let hash =
            hex::encode(HashAlgorithm::Sha2_256.digest(&key.to_bytes().map_err(|_| stored::unknown())?));

        // Substitute the display name last, because callers can choose it, and it could contain placeholders.
        Ok(format
            .replace("{{public_key_hash}}", &hash)
            .replace("{{role_name}}", self.request.param("role"))
            .replace("{{token_display_name}}", name))
    }

    /// Refuses a key whose type or size the role does not allow.
    fn check_key(&self, key: &PublicKey) -> Result<(), Error> {
        // Find the names of the key's family, and its size. The size is 0 if the type has only one.
        let (names, bits): (&[&str], i64) = match key.key_data() {
            KeyData::Rsa(key) if RSA_BITS.contains(&i64::from(key.key_size())) => {
                (&["rsa", "ssh-rsa"], key.key_size().into())
            }
            KeyData::Ecdsa(key) => {
                (&["ec", "ecdsa"], key.curve().as_str().trim_start_matches("nistp").parse().unwrap_or(0))
            }
            KeyData::Ed25519(_) => (&["ed25519"], 0),
            KeyData::SkEd25519(_) | KeyData::SkEcdsaSha2NistP256(_) => (&[], 0),
            _ => {
                return Err(Error::invalid(
                    "public_key must be RSA of at least 2048 bits, ECDSA or Ed25519, and not a certificate",
                ));
            }
        };

        // The role may list a family of keys with the allowed sizes, or the exact name of an algorithm. An exact name
        // implies the size, except for RSA.
        let fits = |(name, lengths): (&String, &Vec<i64>)| {
            if names.contains(&name.as_str()) {
                bits == 0 || lengths.contains(&bits)
            } else {
                name == key.algorithm().as_str()
            }
        };
        let allowed = &self.role.allowed_user_key_lengths;
        if allowed.is_empty() || allowed.iter().any(fits) {
            Ok(())
        } else {
            Err(Error::invalid("the role does not allow a key of this type or size"))
        }
    }
}

/// A certificate that has passed all checks that need no key.
struct Draft<'a> {
    rules: Rules<'a>,
    cert_type: CertType,
    principals: BTreeSet<String>,
    critical_options: Options,
    extensions: Options,
    key_id: Option<String>,
    ttl_s: u64,
    warnings: Vec<String>,
}

impl<'a> Draft<'a> {
    fn new(
        ctx: &Context<'_>,
        mount: &Mount,
        request: &'a Request<'a>,
        given: &'a SshCertificateFields,
        role: &'a CaRole,
    ) -> Result<Self, Error> {
        let has_templates = role.allowed_users_template
            || role.allowed_domains_template
            || role.default_user_template
            || role.default_extensions_template;
        let entity_id = request.requester.entity_id;
        let entity = if has_templates && !entity_id.is_empty() {
            ResolvedEntity::load(ctx.view, ctx.barrier, entity_id)?
        } else {
            None
        };
        let rules =
            Rules { role, request, given, subject: entity.map(|entity| entity.subject).unwrap_or_default() };

        let mut warnings = Vec::new();
        let cert_type = rules.cert_type()?;
        Ok(Self {
            cert_type,
            principals: rules.principals(cert_type)?,
            critical_options: rules.critical_options()?,
            extensions: rules.extensions(&mut warnings)?,
            key_id: rules.given_key_id()?,
            ttl_s: rules.ttl_s(mount)?,
            rules,
            warnings,
        })
    }

    /// Builds the unsigned certificate, with a random nonce and serial number.
    fn content(
        &self,
        ctx: &mut Context<'_>,
        key: &PublicKey,
        key_id: String,
    ) -> Result<Builder, ssh_key::Error> {
        let mut nonce = vec![0; 32];
        ctx.rng.fill_bytes(&mut nonce);

        let now_s = ctx.agreed_ms / 1_000;
        let from_s = now_s.saturating_sub(self.rules.role.not_before_duration);
        let until_s = now_s.saturating_add(self.ttl_s);
        let mut content = Builder::new(nonce, key.key_data().clone(), from_s, until_s)?;
        // A KRL cannot name the serial number 0.
        content.serial(ctx.rng.next_u64().max(1))?.cert_type(self.cert_type)?.key_id(key_id)?;

        if self.principals.is_empty() {
            content.all_principals_valid()?;
        }
        for name in &self.principals {
            content.valid_principal(name)?;
        }
        for (name, value) in &self.critical_options {
            content.critical_option(name, value)?;
        }
        for (name, value) in &self.extensions {
            content.extension(name, value)?;
        }
        Ok(content)
    }

    /// Signs and records the certificate for `key`. `private` is the key's private part, if it is returned.
    fn sign(
        self,
        ctx: &mut Context<'_>,
        mut txn: Txn,
        mount: &Mount,
        issuer: &Issuer,
        key: &PublicKey,
        private: Option<ExportedKey>,
    ) -> Result<Plan<SshSignedKey>, Error> {
        self.rules.check_key(key)?;
        let key_id = match &self.key_id {
            Some(given) => given.clone(),
            None => self.rules.default_key_id(key)?,
        };
        let content = self
            .content(ctx, key, key_id)
            .map_err(|_| Error::invalid("the certificate would last too long, or is too large"))?;
        let hash = if self.rules.role.algorithm_signer == RsaAlgorithm::Sha512 {
            HashAlg::Sha512
        } else {
            HashAlg::Sha256
        };
        let certificate = issuer.key.certify(ctx, content, hash)?;

        // A host's certificate has no holder, because it must not be revoked along with the person who set
        // the host up.
        let request = self.rules.request;
        let holder = if self.cert_type == CertType::User { request.requester.entity_id } else { "" };
        let issued =
            IssuedCertificate::new(&certificate, request.param("role"), holder, request.requester.maker())?;
        issued.put(ctx, &mut txn, mount.uuid())?;

        let data = SshSignedKey {
            serial_number: format!("{:x}", certificate.serial()),
            signed_key: certificate.to_openssh().map_err(|_| stored::unknown())? + "\n",
            expiration: Some(certificate.valid_before()),
            issuer_id: issuer.id.clone(),
            key: private,
        };
        Ok(Plan { txn, reply: Reply { warnings: self.warnings, ..Reply::of(&data) } })
    }
}

fn ca_role(role: &Role) -> Result<&CaRole, Error> {
    match role {
        Role::Ca(role) => Ok(role),
        Role::Otp(_) => Err(Error::invalid("this role is for one-time passwords: use creds")),
    }
}

pub fn sign(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SshSignRequest>,
) -> Result<Plan<SshSignedKey>, Error> {
    let (issuers, mut txn) = issuer::load(ctx, mount)?;
    let role = role::load_for_request(ctx, &mut txn, mount, request)?;
    let role = ca_role(&role)?;
    let given = payload.parse()?;
    let draft = Draft::new(ctx, mount, request, &given.certificate, role)?;
    let issuer = issuers.find(&role.issuer_ref)?;
    let key = key::parse_public(&given.public_key)?;
    draft.sign(ctx, txn, mount, issuer, &key, None)
}

/// Like `sign`, but also generates the key.
pub fn issue(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, IssueRequest>,
) -> Result<PlanOutcome<SshSignedKey>, Error> {
    let (issuers, mut txn) = issuer::load(ctx, mount)?;
    let role = role::load_for_request(ctx, &mut txn, mount, request)?;
    let role = ca_role(&role)?;
    let given = payload.parse()?;
    let draft = Draft::new(ctx, mount, request, &given.certificate, role)?;
    let issuer = issuers.find(&role.issuer_ref)?;

    let mut private_key_type = given.key.key_type.get()?;
    if private_key_type.is_empty() {
        "rsa".clone_into(&mut private_key_type);
    }
    key::with_new(ctx, request, &given.key, |ctx, key| {
        let private = ExportedKey { private_key: key.export()?, private_key_type };
        draft.sign(ctx, txn, mount, issuer, &key.public()?, Some(private))
    })
}
