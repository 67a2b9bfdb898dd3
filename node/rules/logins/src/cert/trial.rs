//! Finds the role that accepts a certificate: one that trusts its authority, or the certificate
//! itself. Clients without a token can cause this search, so its cost is bounded, and the most
//! expensive checks are made last and only once.

use std::collections::BTreeMap;

use conclave_kernel::external_call::{ExternalRequest, ExternalResponses, Halt};
use conclave_kernel::{Context, Error, Stored, stored};
use conclave_proto::log::Txn;
use rustls_pki_types::CertificateDer;

use super::config::Settings;
use super::crl::Revoked;
use super::ocsp::{self, RevocationStatus};
use super::parsed::Certificate;
use super::role::{self, Role};
use super::status;
use super::trust::{PeerChain, untrusted};
use crate::named;

/// Maximum number of roles that are tried for a login that names none.
const ROLES_TRIED_MAX: usize = 256;
/// Maximum number of sets of authorities for which one login searches a certificate chain.
const CHAINS_SOUGHT_MAX: usize = 8;

const UNSUITABLE: &str = "no chain matching all constraints could be found for this login certificate";
const UNTOLD: &str = "its revocation status is unknown";

/// The search for a role, for one login.
struct RoleSearch<'t, 'c> {
    ctx: &'t Context<'c>,
    mount_uuid: &'t str,
    shown: &'t PeerChain,
    settings: &'t Settings,
    /// The mount's CRLs. They are loaded only when a role could accept the certificate.
    revoked: Option<Revoked>,
    /// The results of chain searches: the certificate's issuer, or `None` if there is no chain. The key is a
    /// role's authorities in PEM, because many roles have the same ones.
    issuers: BTreeMap<String, Option<Certificate>>,
    /// Preconditions that the cluster has not revoked any of the checked certificates meanwhile.
    guard: Txn,
    /// A certificate was passed over because the cluster has revoked it.
    has_met_revoked: bool,
    /// Why the first chain that does lead to a role's authority is invalid.
    fault: Option<String>,
}

/// A role that accepts the client's certificate.
pub struct RoleMatch {
    pub role: Stored<Role>,
    /// The names under which a revocation would be recorded. See [`status::names`].
    pub status_names: Vec<String>,
    guard: Txn,
    doubt: Option<RevocationCheck>,
}

/// An open question about a certificate that a role accepts.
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
    pub fn settled(self) -> Result<Txn, Halt> {
        match self.doubt {
            Some(RevocationCheck::Pending(external)) => Err(Halt::Blocked(external)),
            _ => Ok(self.guard),
        }
    }

    pub fn warning(&self) -> Option<String> {
        match self.doubt {
            Some(RevocationCheck::Undetermined(why)) => {
                Some(format!("{UNTOLD}: {why}. The login is accepted because the role has ocsp_fail_open"))
            }
            _ => None,
        }
    }
}

/// Finds the role that accepts the certificate: the role `name`, or without a name the first such role in the
/// order of names. An OCSP request that is still needed is returned separately ([`RoleMatch::settled`]), so
/// that it is sent only after all other checks have succeeded.
///
/// # Errors
/// [`Error::Invalid`]: no role accepts the certificate.
pub fn role(
    ctx: &Context<'_>,
    mount_uuid: &str,
    shown: &PeerChain,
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

    let mut trial = RoleSearch {
        ctx,
        mount_uuid,
        shown,
        settings,
        revoked: None,
        issuers: BTreeMap::new(),
        guard: Txn::default(),
        has_met_revoked: false,
        fault: None,
    };
    let (mut is_known, mut untold) = (false, None);
    for name in names {
        let Some(role) = named::load::<role::Role>(ctx, mount_uuid, &name)? else { continue };
        if !trial.is_known_to(&role.value)? {
            continue;
        }
        is_known = true;
        if !shown.satisfies(&role.value) || trial.revoked()?.has(&shown.leaf) {
            continue;
        }

        let status_names =
            status::names(&shown.leaf, trial.issuers.get(&role.value.certificate).and_then(Option::as_ref));
        status::check(ctx, &mut trial.guard, &status_names)?;

        // If an OCSP responder must still be asked, the role matches for now, and `settled` asks later.
        let doubt = match trial.standing(&role.value, responses) {
            Ok(RevocationStatus::Good) => None,
            Ok(RevocationStatus::Undetermined(why)) if role.value.ocsp.fail_open => {
                Some(RevocationCheck::Undetermined(why))
            }
            Err(Halt::Blocked(external)) if responses.has_room() => Some(RevocationCheck::Pending(external)),
            Ok(RevocationStatus::Bad) => continue,
            Ok(RevocationStatus::Undetermined(why)) => {
                untold = Some(why);
                continue;
            }
            Err(Halt::Blocked(_)) => {
                return Err(Error::invalid(
                    "too many OCSP responders to ask: log in with 'name' set to a role",
                ));
            }
            Err(Halt::Refused(error)) => return Err(error),
        };
        return Ok(RoleMatch { role, status_names, guard: trial.guard, doubt });
    }

    // No role accepts the certificate. Report the most specific reason.
    Err(match untold {
        Some(why) => Error::invalid(format!("{UNSUITABLE}; {UNTOLD}: {why}")),
        None if is_known => Error::invalid(UNSUITABLE),
        None if trial.has_met_revoked => status::revoked(),
        None => trial.fault.map_or_else(untrusted, |why| {
            Error::invalid(format!("failed to verify client's certificate: {why}"))
        }),
    })
}

impl RoleSearch<'_, '_> {
    /// Whether the role trusts the certificate's authority, or the certificate itself. The role's
    /// restrictions on names are not checked.
    fn is_known_to(&mut self, role: &Role) -> Result<bool, Error> {
        let certificates = role.certificates()?;
        match certificates.first() {
            Some(first) if !first.is_ca && !self.shown.is(first) => return Ok(false),
            // The role trusts the client's certificate itself. This also applies to certificates that are
            // marked as authorities, because self-signed ones often are, for example by `openssl req -x509`.
            _ if certificates.iter().any(|one| self.shown.is(one)) => {
                let is_withdrawn = status::is_withdrawn(self.ctx, &mut self.guard, &self.shown.leaf)?;
                return if is_withdrawn { Err(status::revoked()) } else { Ok(true) };
            }
            Some(_) if self.shown.names_one_of(&certificates) => {}
            _ => return Ok(false),
        }

        // A search for a chain verifies signatures, so its results are cached and the searches are limited.
        if let Some(known) = self.issuers.get(&role.certificate) {
            return Ok(known.is_some());
        }
        if self.issuers.len() >= CHAINS_SOUGHT_MAX {
            let message = "too many roles trust an authority of this certificate: log in with 'name' set \
                           to one of them";
            return Err(Error::invalid(message));
        }
        let issuer = self.issuer(certificates)?;
        let is_issued = issuer.is_some();
        self.issuers.insert(role.certificate.clone(), issuer);
        Ok(is_issued)
    }

    /// Returns the certificate's issuer, if a chain without revoked certificates leads to one of
    /// `authorities`, or to a renewal of one.
    fn issuer(&mut self, authorities: Vec<Certificate>) -> Result<Option<Certificate>, Error> {
        let (shown, mut others) = (self.shown, Vec::new());
        for other in &shown.others {
            let is_revoked = status::is_revoked(self.ctx, &mut self.guard, other)?;
            self.has_met_revoked |= is_revoked;
            if !is_revoked && !self.revoked()?.has(other) {
                others.push(other);
            }
        }

        let authorities = self.unrevoked(authorities)?;
        if let Some(issuer) = shown.issuer(&authorities, &others, &mut self.fault) {
            return Ok(Some(issuer));
        }

        let successors = status::successors(self.ctx, &authorities)?;
        Ok(shown.issuer(&self.unrevoked(successors)?, &others, &mut self.fault))
    }

    /// Keeps the authorities that a presented certificate names as its issuer, unless the cluster or a CRL
    /// has revoked them.
    fn unrevoked(&mut self, authorities: Vec<Certificate>) -> Result<Vec<Certificate>, Error> {
        let mut unrevoked = Vec::new();
        for authority in authorities {
            if !self.shown.names_one_of(std::slice::from_ref(&authority)) {
                continue;
            }
            let is_withdrawn = status::is_withdrawn(self.ctx, &mut self.guard, &authority)?;
            self.has_met_revoked |= is_withdrawn;
            if !is_withdrawn && !self.revoked()?.has(&authority) {
                unrevoked.push(authority);
            }
        }
        Ok(unrevoked)
    }

    /// Returns the certificate's OCSP status, or `Good` if the role does not use OCSP.
    fn standing(&mut self, role: &Role, responses: &ExternalResponses) -> Result<RevocationStatus, Halt> {
        let settings = &role.ocsp;
        if !settings.is_enabled {
            return Ok(RevocationStatus::Good);
        }

        let issuer = match self.issuers.get(&role.certificate) {
            Some(issuer) => issuer.clone(),
            // The role trusts the certificate itself, so the issuer must be among the configured
            // certificates.
            None => {
                let named: Vec<_> =
                    role.certificates()?.into_iter().chain(settings.certificates()?).collect();
                self.issuer(named)?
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
        ocsp::standing(settings, &self.shown.leaf, issuer.as_ref(), responses, self.ctx.agreed_ms)
    }

    /// Returns the mount's CRLs, and loads them on first use.
    fn revoked(&mut self) -> Result<&Revoked, Error> {
        if self.revoked.is_none() {
            self.revoked = Some(Revoked::load(self.ctx, self.mount_uuid, self.settings)?);
        }
        self.revoked.as_ref().ok_or_else(stored::unknown)
    }
}
