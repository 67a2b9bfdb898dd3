//! Checks the names of a certificate against its role. They are checked once, in the form in which they are
//! signed, wherever they came from.
//!
//! A refusal gives the position of a name and not its text, because no error message repeats a client's
//! values.

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::template;
use conclave_faults::{Bug, planted};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::glob::matches_glob;

use crate::role::Role;
use crate::x509::name::{
    Attribute, COMMON_NAME, GeneralName, SERIAL_NUMBER, USER_ID, host_name, is_below, is_label,
};
use crate::x509::template::Identity;

/// How many comparisons of a pattern with a name count as one step of
/// [`View::spend`](conclave_kernel::View::spend).
const COMPARISONS_PER_STEP: usize = 16;

/// A role, with its templates filled in for one caller.
pub struct Policy<'r> {
    role: &'r Role,
    domains: Vec<String>,
    uris: Vec<String>,
}

impl<'r> Policy<'r> {
    /// Fills in the role's templates. `entity_id` is the caller's entity, or empty if they have none.
    pub fn of(ctx: &Context<'_>, role: &'r Role, entity_id: &str) -> Result<Self, Error> {
        let entity = match entity_id {
            _ if !role.allowed_domains_template && !role.allowed_uri_sans_template => None,
            "" => None,
            id => ResolvedEntity::load(ctx.view, ctx.barrier, id)?,
        };
        let subject = entity.map(|entity| entity.subject).unwrap_or_default();

        // The lists are already split, so a comma in a filled value adds no entry. A pattern whose value is
        // missing is dropped, and so allows nothing.
        let filled = |patterns: &[String], are_templates: bool| -> Vec<String> {
            let accepts = |value: &str| role.allow_globs_in_identity_templates || !value.contains('*');
            let fill = |pattern: &String| {
                if are_templates { template::fill(pattern, &subject, accepts) } else { Some(pattern.clone()) }
            };
            patterns.iter().filter_map(fill).filter(|pattern| !pattern.is_empty()).collect()
        };
        let mut domains = filled(&role.allowed_domains, role.allowed_domains_template);
        domains.iter_mut().for_each(|domain| domain.make_ascii_lowercase());
        Ok(Self { role, domains, uris: filled(&role.allowed_uri_sans, role.allowed_uri_sans_template) })
    }

    pub fn check(&self, ctx: &Context<'_>, identity: &Identity) -> Result<(), Error> {
        let role = self.role;
        let patterns = self.domains.len()
            + self.uris.len()
            + role.allowed_other_sans.len()
            + role.allowed_ip_sans_cidr.len();
        ctx.view.spend((identity.names().len() + 1) * patterns / COMPARISONS_PER_STEP)?;

        // Check the attributes of the subject.
        let all = |attribute: Attribute, field: &str, allows: &dyn Fn(&str) -> bool| match attribute
            .values_in(identity.subject())
            .ok_or_else(stored::unknown)?
            .iter()
            .all(|value| allows(value))
        {
            true => Ok(()),
            false => Err(Error::invalid(format!("{field} not allowed by this role"))),
        };
        all(COMMON_NAME, "common name", &|name| self.allows_common_name(name))?;
        if identity.long_common_name.as_ref().is_some_and(|name| !self.allows_common_name(name)) {
            return Err(Error::invalid("common name not allowed by this role"));
        }
        all(SERIAL_NUMBER, "serial_number", &|number| {
            role.allowed_serial_numbers.iter().any(|pattern| matches_glob(pattern, number))
        })?;
        all(USER_ID, "user_id", &|id| {
            role.allowed_user_ids
                .iter()
                .any(|pattern| pattern.eq_ignore_ascii_case(id) || matches_glob(pattern, id))
        })?;

        // Check the alternative names.
        if planted::is(Bug::RequestedNamesUnchecked) {
            return Ok(());
        }
        for (name, place) in identity.names().iter().zip(1..) {
            let (is_allowed, kind) = match name {
                GeneralName::Dns(host) => (self.allows_host(host), "a DNS name"),
                GeneralName::Email(address) => (self.allows_host(address), "an email address"),
                GeneralName::Ip(address) => {
                    let is_in = |range: &String| {
                        range.parse::<ipnet::IpNet>().is_ok_and(|range| range.contains(address))
                    };
                    let ranges = &role.allowed_ip_sans_cidr;
                    (role.allow_ip_sans && (ranges.is_empty() || ranges.iter().any(is_in)), "an IP address")
                }
                GeneralName::Uri(uri) => {
                    (self.uris.iter().any(|pattern| matches_glob(pattern, uri)), "a URI")
                }
                GeneralName::Other { oid, value } => {
                    let mut allowed = role
                        .allowed_other_sans
                        .iter()
                        .filter_map(|other| GeneralName::parse_other(other).ok());
                    (
                        role.allowed_other_sans == ["*"]
                            || allowed.any(|(own, pattern)| own == *oid && matches_glob(pattern, value)),
                        "an other SAN",
                    )
                }
                GeneralName::Opaque(_) => (false, "of an unknown type"),
            };
            if !is_allowed {
                return Err(Error::invalid(format!(
                    "subject alternate name number {place} ({kind}) not allowed by this role"
                )));
            }
        }
        Ok(())
    }

    fn allows_common_name(&self, name: &str) -> bool {
        let kind = if name.contains('@') { "email" } else { "hostname" };
        let validations = &self.role.cn_validations;
        *validations == ["disabled"]
            || validations.iter().any(|allowed| allowed == kind) && self.allows_host(name)
    }

    /// Whether the role allows `name`, which is an email address or a host name, possibly with a wildcard.
    fn allows_host(&self, name: &str) -> bool {
        let role = self.role;
        let name = name.to_ascii_lowercase();
        let (is_email, host) = name.split_once('@').map_or((false, name.as_str()), |(_, host)| (true, host));

        // Only a host name may have a wildcard: a single `*` in its first label.
        let is_wildcard = host.contains('*');
        let (first, rest) = if is_wildcard { host.split_once('.').unwrap_or((host, "")) } else { ("", host) };
        let is_misplaced = is_email || first.matches('*').count() != 1 || rest.contains('*');
        if host.contains('@') || is_wildcard && (is_misplaced || !role.allow_wildcard_certificates) {
            return false;
        }

        let is_host = || {
            (is_wildcard && rest.is_empty() || host_name(rest).is_some())
                && first.split('*').all(|part| part.is_empty() || is_label(part))
        };
        if role.enforce_hostnames && !is_host() {
            return false;
        }

        let is_subdomain =
            |domain: &str| role.allow_subdomains && (is_below(rest, domain) || is_wildcard && rest == domain);
        let is_local = |domain: &str| host == domain || is_subdomain(domain);
        let matches = |domain: &String| {
            role.allow_bare_domains && (name == *domain || host == domain)
                || is_subdomain(domain)
                || role.allow_glob_domains && domain.contains('*') && matches_glob(domain, &name)
        };
        role.allow_any_name
            || role.allow_localhost && ["localhost", "localdomain"].into_iter().any(is_local)
            || self.domains.iter().any(matches)
    }
}
