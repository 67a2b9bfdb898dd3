//! Finds the role that accepts a certificate: one that trusts its authority, or the certificate
//! itself. Clients without a token can cause this search, so its cost is bounded, and the most
//! expensive checks are made last and only once.

use std::collections::BTreeMap;

use conclave_kernel::external_call::{ExternalRequest, ExternalResponses, Halt};
use conclave_kernel::{Context, Error, Stored, stored};
use conclave_proto::log::Txn;
use rustls_pki_types::CertificateDer;

use super::config::Settings;
use super::crl::RevocationLists;
use super::ocsp::{self, RevocationStatus};
use super::parsed::Certificate;
use super::role::{self, Role};
use super::status;
use super::trust::{PeerChain, untrusted_error};
use crate::named;

/// Maximum number of roles that are tried for a login that names none.
const ROLES_TRIED_MAX: usize = 256;
/// Maximum number of searches for a certificate chain in one login. Each different set of authorities needs one search.
const CHAIN_SEARCHES_MAX: usize = 8;

const NO_MATCHING_CHAIN: &str = "no chain matching all constraints could be found for this login certificate";
const STATUS_UNKNOWN: &str = "its revocation status is unknown";

/// The search for a role, for one login.
struct RoleSearch<'t, 'c> {
    ctx: &'t Context<'c>,
    mount_uuid: &'t str,
    chain: &'t PeerChain,
    settings: &'t Settings,
    /// The mount's CRLs. They are loaded only when a role could accept the certificate.
    crls: Option<RevocationLists>,
    /// The results of chain searches: the certificate's issuer, or `None` if there is no chain. The key is a
    /// role's authorities in PEM, because many roles have the same ones.
    issuers: BTreeMap<String, Option<Certificate>>,
    /// Preconditions that the cluster has not revoked any of the checked certificates meanwhile.
    guard: Txn,
    /// Whether a certificate was passed over because the cluster has revoked it.
    has_met_revoked: bool,
    /// Set if a chain leads to a role's authority but is invalid. Holds the reason for the first such chain.
    fault: Option<String>,
}

/// A role that accepts the client's certificate.
pub struct RoleMatch {
    pub role: Stored<Role>,
    /// The names under which a revocation would be recorded. See [`status::names`].
    pub status_names: Vec<String>,
    guard: Txn,
    revocation_check: Option<RevocationCheck>,
}

/// The state of the OCSP check for a certificate that has passed a role's other checks, but that no responder has
/// confirmed.
enum RevocationCheck {
    /// A responder must be asked whether the certificate was revoked.
    Pending(ExternalRequest),
    /// The revocation status is unknown, and the role accepts the certificate anyway. Holds the reason why
    /// the status is unknown.
    Undetermined(&'static str),
}

impl RoleMatch {
    /// Returns the preconditions of the match.
    ///
    /// # Errors
    /// [`Halt::Blocked`]: a responder must be asked first.
    pub fn into_guard(self) -> Result<Txn, Halt> {
        match self.revocation_check {
            Some(RevocationCheck::Pending(external)) => Err(Halt::Blocked(external)),
            _ => Ok(self.guard),
        }
    }

    pub fn warning(&self) -> Option<String> {
        match self.revocation_check {
            Some(RevocationCheck::Undetermined(why)) => Some(format!(
                "{STATUS_UNKNOWN}: {why}. The login is accepted because the role has ocsp_fail_open"
            )),
            _ => None,
        }
    }
}

/// Finds the role that accepts the certificate: the role `name` if one is given, and else the first accepting role
/// in the order of their names. An OCSP request that is still needed is returned separately
/// ([`RoleMatch::into_guard`]), so that it is sent only after all other checks have succeeded.
///
/// # Errors
/// [`Error::Invalid`]: no role accepts the certificate.
pub fn find_role(
    ctx: &Context<'_>,
    mount_uuid: &str,
    chain: &PeerChain,
    settings: &Settings,
    name: Option<&str>,
    responses: &ExternalResponses,
) -> Result<RoleMatch, Error> {
    let names = match name {
        Some(name) => vec![name.to_owned()],
        None => {
            let prefix = named::prefix::<role::Role>(ctx, mount_uuid);
            stored::first_names_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms, ROLES_TRIED_MAX + 1)?
        }
    };
    if names.len() > ROLES_TRIED_MAX {
        let message =
            format!("there are more than {ROLES_TRIED_MAX} roles: log in with 'name' set to one of them");
        return Err(Error::invalid(message));
    }

    let mut search = RoleSearch {
        ctx,
        mount_uuid,
        chain,
        settings,
        crls: None,
        issuers: BTreeMap::new(),
        guard: Txn::default(),
        has_met_revoked: false,
        fault: None,
    };

    let mut is_trusted = false;
    let mut unknown_status_reason = None;
    for name in names {
        let Some(role) = named::load::<role::Role>(ctx, mount_uuid, &name)? else { continue };
        if !search.is_trusted_by(&role.value)? {
            continue;
        }
        is_trusted = true;
        if !chain.satisfies(&role.value) || search.crls()?.revokes(&chain.leaf) {
            continue;
        }

        let issuer = search.issuers.get(&role.value.certificate).and_then(Option::as_ref);
        let status_names = status::names(&chain.leaf, issuer);
        status::check(ctx, &mut search.guard, &status_names)?;

        // If an OCSP responder must still be asked, the role matches for now, and `into_guard` asks later.
        let revocation_check = match search.ocsp_status(&role.value, responses) {
            Ok(RevocationStatus::Good) => None,
            Ok(RevocationStatus::Undetermined(why)) if role.value.ocsp.fail_open => {
                Some(RevocationCheck::Undetermined(why))
            }
            Err(Halt::Blocked(external)) if responses.has_room() => Some(RevocationCheck::Pending(external)),
            Ok(RevocationStatus::Bad) => continue,
            Ok(RevocationStatus::Undetermined(why)) => {
                unknown_status_reason = Some(why);
                continue;
            }
            Err(Halt::Blocked(_)) => {
                return Err(Error::invalid(
                    "too many OCSP responders to ask: log in with 'name' set to a role",
                ));
            }
            Err(Halt::Refused(error)) => return Err(error),
        };
        return Ok(RoleMatch { role, status_names, guard: search.guard, revocation_check });
    }

    // No role accepts the certificate. Report the most specific reason.
    Err(match unknown_status_reason {
        Some(why) => Error::invalid(format!("{NO_MATCHING_CHAIN}; {STATUS_UNKNOWN}: {why}")),
        None if is_trusted => Error::invalid(NO_MATCHING_CHAIN),
        None if search.has_met_revoked => status::revoked_error(),
        None => search.fault.map_or_else(untrusted_error, |why| {
            Error::invalid(format!("failed to verify client's certificate: {why}"))
        }),
    })
}

impl RoleSearch<'_, '_> {
    /// Whether the role trusts the certificate's authority, or the certificate itself. The role's
    /// restrictions on names are not checked.
    fn is_trusted_by(&mut self, role: &Role) -> Result<bool, Error> {
        let certificates = role.certificates()?;
        match certificates.first() {
            Some(first) if !first.is_ca && !self.chain.is_leaf(first) => return Ok(false),
            // The role trusts the client's certificate itself. This also applies to certificates that are
            // marked as authorities, because self-signed ones often are, for example by `openssl req -x509`.
            _ if certificates.iter().any(|pinned| self.chain.is_leaf(pinned)) => {
                let is_withdrawn = status::is_withdrawn(self.ctx, &mut self.guard, &self.chain.leaf)?;
                return if is_withdrawn { Err(status::revoked_error()) } else { Ok(true) };
            }
            Some(_) if self.chain.names_any_as_issuer(&certificates) => {}
            _ => return Ok(false),
        }

        // A search for a chain verifies signatures, so its results are cached and the searches are limited.
        if let Some(known) = self.issuers.get(&role.certificate) {
            return Ok(known.is_some());
        }
        if self.issuers.len() >= CHAIN_SEARCHES_MAX {
            let message = "too many roles trust an authority of this certificate: log in with 'name' set \
                           to one of them";
            return Err(Error::invalid(message));
        }
        let issuer = self.find_issuer(certificates)?;
        let is_issued = issuer.is_some();
        self.issuers.insert(role.certificate.clone(), issuer);
        Ok(is_issued)
    }

    /// Returns the certificate's issuer, if a chain without revoked certificates leads to one of
    /// `authorities`, or to a renewal of one.
    fn find_issuer(&mut self, authorities: Vec<Certificate>) -> Result<Option<Certificate>, Error> {
        let chain = self.chain;
        let mut others = Vec::new();
        for other in &chain.others {
            let is_revoked = status::is_revoked(self.ctx, &mut self.guard, other)?;
            self.has_met_revoked |= is_revoked;
            if !is_revoked && !self.crls()?.revokes(other) {
                others.push(other);
            }
        }

        let authorities = self.keep_unrevoked(authorities)?;
        if let Some(issuer) = chain.issuer(&authorities, &others, &mut self.fault) {
            return Ok(Some(issuer));
        }

        let successors = status::successors(self.ctx, &authorities)?;
        Ok(chain.issuer(&self.keep_unrevoked(successors)?, &others, &mut self.fault))
    }

    /// Returns those authorities that a presented certificate names as its issuer, and that neither the cluster nor
    /// a CRL has revoked.
    fn keep_unrevoked(&mut self, authorities: Vec<Certificate>) -> Result<Vec<Certificate>, Error> {
        let mut unrevoked = Vec::new();
        for authority in authorities {
            if !self.chain.names_any_as_issuer(std::slice::from_ref(&authority)) {
                continue;
            }
            let is_withdrawn = status::is_withdrawn(self.ctx, &mut self.guard, &authority)?;
            self.has_met_revoked |= is_withdrawn;
            if !is_withdrawn && !self.crls()?.revokes(&authority) {
                unrevoked.push(authority);
            }
        }
        Ok(unrevoked)
    }

    /// Returns the certificate's OCSP status, or `Good` if the role does not use OCSP.
    fn ocsp_status(&mut self, role: &Role, responses: &ExternalResponses) -> Result<RevocationStatus, Halt> {
        let settings = &role.ocsp;
        if !settings.is_enabled {
            return Ok(RevocationStatus::Good);
        }

        let issuer = match self.issuers.get(&role.certificate) {
            Some(issuer) => issuer.clone(),
            // The role trusts the certificate itself, so the issuer must be among the configured
            // certificates.
            None => {
                let configured: Vec<_> =
                    role.certificates()?.into_iter().chain(settings.certificates()?).collect();
                self.find_issuer(configured)?
            }
        };

        // Skip OCSP for the cluster's own issuers. Their revocations were looked up already, and a node may
        // be unable to reach or trust the cluster's public address.
        if let Some(issuer) = &issuer
            && settings.servers.is_empty()
            && status::is_own(self.ctx, issuer)?
        {
            return Ok(RevocationStatus::Good);
        }

        let issuer = issuer.map(|issuer| CertificateDer::from(issuer.der));
        ocsp::revocation_status(settings, &self.chain.leaf, issuer.as_ref(), responses, self.ctx.agreed_ms)
    }

    /// Returns the mount's CRLs, and loads them on first use.
    fn crls(&mut self) -> Result<&RevocationLists, Error> {
        if self.crls.is_none() {
            self.crls = Some(RevocationLists::load(self.ctx, self.mount_uuid, self.settings)?);
        }
        self.crls.as_ref().ok_or_else(stored::unknown)
    }
}
