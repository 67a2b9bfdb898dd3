//! `pki`: certificate authorities, with CRLs and OCSP.
//!
//! ```text
//! EngineRecord [mount, "catalog"]                   issuers, keys and settings                   (catalog.rs)
//!              [mount, "roles", name]                                                            (role.rs)
//!              [mount, "certs", byte, serial]       a certificate; it expires                    (inventory.rs)
//!              [mount, "revoked", byte, serial]     a revocation; it expires                     (revocation.rs)
//!              [mount, "crl-queue", scope, serial]  a revocation that no CRL has yet             (crl/)
//!              [mount, "crl", scope]                the number and signatures of the last CRL    (crl/)
//!              [mount, "crl-pieces", scope, name]   the entries of the last CRL                  (crl/pieces.rs)
//!              [mount, "status"]                    what is copied for certificate logins        (status.rs)
//! ```
//!
//! `x509/` has the formats, and `api/` parses Vault's requests and builds their responses. The rules between
//! the two, above all `issuance.rs` and `revocation.rs`, know no wire API. `acme/` is a second protocol on
//! top of these rules, with records of its own.
//!
//! A *scope* identifies a subject together with its key. All issuers of a scope share one CRL. A *lineage* is
//! an issuer together with the successors that automatic renewal has made for it.

mod acme;
mod api;
mod catalog;
mod credentials;
mod crl;
pub mod fuzzing;
mod inventory;
mod issuance;
mod names;
mod ocsp;
mod outlook;
mod policy;
mod record_types;
mod records;
mod renewal;
mod restore;
mod revocation;
mod role;
mod settings;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;
mod validity;
mod withdrawal;
mod x509;

use std::sync::LazyLock;

use conclave_kernel::backend::importable::Importable;
use conclave_kernel::backend::{Class, Endpoint, Engine, Engines, Leases, RecordType, Schedule};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::external_call::{ExternalRequest, ExternalResult};
use conclave_kernel::external_change::{ChangeResult, ExternalChange};
use conclave_kernel::finding::Finding;
use conclave_kernel::hold::Hold;
use conclave_kernel::lease::foreign::{Adopted, ForeignLease};
use conclave_kernel::lease::secret::SecretLease;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::lenient;
use serde_json::{Map, Value};

use self::catalog::Authority;
use self::revocation::Publisher;
use self::x509::serial::Serial;

pub struct Pki;

const RECORD_TYPES: &[RecordType] = &[
    CATALOG_RECORDS,
    ROLE_RECORDS,
    CERTIFICATE_RECORDS,
    REVOCATION_RECORDS,
    CRL_RECORDS,
    CRL_PIECE_RECORDS,
    CRL_QUEUE_RECORDS,
    PROGRESS_RECORDS,
];

const CATALOG_RECORDS: RecordType = RecordType::engine(
    &[catalog::CATALOG],
    restore::ISSUERS,
    Class::KeyMaterial(&record_types::IN_CATALOG, restore::merge_catalog),
)
.with_references(record_types::issuer_references);
const ROLE_RECORDS: RecordType =
    RecordType::engine(&["roles"], "PKI roles", Class::Configuration(&record_types::ROLE, Merge::Backup))
        .with_references(record_types::role_references);
/// A restore keeps the certificates of both states. A certificate that lost its record would still be valid,
/// but could not be revoked by its serial number.
const CERTIFICATE_RECORDS: RecordType =
    RecordType::engine(&["certs"], "X.509 certificates", Class::Credential(None, Merge::Union));
const REVOCATION_RECORDS: RecordType = RecordType::engine(
    &["revoked"],
    restore::REVOCATIONS,
    Class::Revocation(Merge::With(restore::merge_revocation)),
);
const CRL_RECORDS: RecordType =
    RecordType::engine(&[crl::HEADS], "CRLs", Class::Derived(Merge::With(restore::merge_crl)))
        .even_if_exact();
const CRL_PIECE_RECORDS: RecordType =
    RecordType::engine(&[crl::PIECES], "entries of CRLs", Class::Derived(Merge::Backup));
const CRL_QUEUE_RECORDS: RecordType =
    RecordType::engine(&[crl::QUEUE], "queued entries of CRLs", Class::Derived(Merge::Backup));
const PROGRESS_RECORDS: RecordType =
    RecordType::engine(&[status::PROGRESS], "positions of PKI upkeep", Class::Derived(Merge::Backup));

impl Engine for Pki {
    fn name(&self) -> &'static str {
        records::ENGINE
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        static ALL: LazyLock<Vec<Endpoint>> =
            LazyLock::new(|| [api::endpoints::ENDPOINTS, &acme::endpoints::TABLES.concat()].concat());
        &ALL
    }

    /// Demands `sudo` for `auto_renew`, because the renewals continue after the caller has lost their rights.
    fn sudo_reason(&self, path: &str, body: &Map<String, Value>) -> Option<&'static str> {
        let is_wanted = body.get("auto_renew").and_then(lenient::boolean_of) == Some(true);
        (is_wanted && path.ends_with("/sign-intermediate")).then_some("auto_renew")
    }

    fn next_batch(
        &self,
        ctx: &mut Context<'_>,
        table: &MountTable,
        mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        upkeep::next_batch(ctx, table, mount)
    }

    fn imports(&self) -> &'static [Importable] {
        static ALL: LazyLock<Vec<Importable>> =
            LazyLock::new(|| [api::foreign::ROWS, acme::foreign::ROWS].concat());
        &ALL
    }

    fn record_types(&self) -> &'static [RecordType] {
        static ALL: LazyLock<Vec<RecordType>> =
            LazyLock::new(|| [RECORD_TYPES, acme::record_types::ROWS].concat());
        &ALL
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        credentials::TYPES
    }

    fn findings(&self, ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
        outlook::findings(ctx, table, mount)
    }

    fn harm_of_move(&self, ctx: &Context<'_>, mount: &Mount) -> Result<Option<Harm>, Error> {
        let authority = Authority::load(ctx, mount.uuid())?;
        let own_path = format!("/v1/{}", mount.path());
        let is_configured = authority.issuers.iter().any(|issuer| {
            let urls = authority.effective_urls(issuer);
            let lists = settings::filled_urls(urls, &authority.cluster, &issuer.id).unwrap_or_default();
            settings::has_url_with(&lists, &own_path)
        });
        // The URLs may have been changed since a certificate was issued.
        if !is_configured && !inventory::any_names(ctx, mount.uuid(), &own_path)? {
            return Ok(None);
        }

        let text = format!(
            "The certificates of {0} name it in the URLs of their CRL, OCSP responder or issuer, so verifiers could no \
             longer check them. Enable a new mount instead, and keep {0} until they have expired",
            mount.path()
        );
        Ok(Some(Harm::new(HarmKind::LiftedSafeguard, text)))
    }

    fn issuer_deadlines(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
        mount: &Mount,
    ) -> Result<Vec<(String, i64)>, Error> {
        outlook::deadlines(ctx, table, mount)
    }

    fn leases(&self) -> Option<&dyn Leases> {
        Some(self)
    }

    fn schedule(&self) -> Option<&dyn Schedule> {
        Some(self)
    }
}

impl Leases for Pki {
    fn adopt(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        mount: &Mount,
        foreign: &ForeignLease<'_>,
    ) -> Result<Adopted, Error> {
        let serial =
            lenient::text(foreign.internal, "serial_number")?.and_then(|serial| Serial::parse(&serial));
        let found = serial.map(|serial| inventory::find(ctx, mount.uuid(), &serial)).transpose()?.flatten();
        let issued =
            found.ok_or_else(|| Error::invalid("its certificate is not here: import the whole mount"))?;

        // A certificate with a role or a maker was issued by this cluster. A foreign lease must not claim it,
        // because ending the lease would revoke it.
        if !issued.role.is_empty() || !issued.maker.is_unknown() || issued.certificate.is_authority() {
            return Err(Error::invalid("its certificate is not a leaf that the other server has issued"));
        }

        // Hold the mount's due work. The lease's token may expire here while it is still renewed on the other
        // server, and a revocation cannot be undone.
        Hold::add_imported(ctx, txn, mount.uuid())?;

        let group = foreign.path.rsplit('/').next().unwrap_or_default().to_owned();
        Ok(Adopted { group, data: issued.certificate.serial.text().into(), ..Adopted::default() })
    }

    fn revocation(&self, _: &mut Context<'_>, _: &SecretLease) -> Result<Option<ExternalChange>, Error> {
        Ok(None)
    }

    /// Revokes the certificate if its lease ends early. A lease that merely expires revokes nothing, because
    /// CRLs would fill up with certificates that were simply left to expire.
    fn revoke_within(&self, ctx: &mut Context<'_>, txn: &mut Txn, lease: &SecretLease) -> Result<(), Error> {
        let serial = lease.data.as_str().and_then(Serial::parse).ok_or_else(stored::unknown)?;
        let has_ended_early = ctx.now_ms.min(lease.due_ms) < lease.expires_ms;
        if let Some(issued) = inventory::find(ctx, &lease.mount_uuid, &serial)?
            && has_ended_early
        {
            let authority = Authority::load(ctx, &lease.mount_uuid)?;
            revocation::revoke(ctx, txn, &authority, &[issued], 0, Publisher::Leader)?;
        }
        Ok(())
    }

    /// Does nothing, because the restore already keeps the certificate with the mount's records.
    fn keep_for_revocation(
        &self,
        _: &mut Context<'_>,
        _: &mut Txn,
        _: &dyn View,
        _: &SecretLease,
    ) -> Result<(), Error> {
        Ok(())
    }
}

/// The engine's due work either publishes the queued revocations of a CRL, or validates an ACME challenge.
impl Schedule for Pki {
    fn fall_due(
        &self,
        ctx: &mut Context<'_>,
        _: Engines,
        entry: &Entry,
        mount_uuid: &str,
        name: &str,
        _: Option<&ChangeResult>,
    ) -> Result<Step, Error> {
        if name.starts_with(acme::validation::PREFIX) {
            return acme::validation::fall_due(ctx, entry, mount_uuid, name);
        }

        // Any other name is the scope of a CRL.
        upkeep::publish_queue(ctx, entry, mount_uuid, name)
    }

    fn on_response(
        &self,
        ctx: &mut Context<'_>,
        mount_uuid: &str,
        name: &str,
        _: &ExternalRequest,
        outcome: &ExternalResult,
    ) -> Result<Step, Error> {
        acme::validation::on_response(ctx, mount_uuid, name, outcome)
    }

    fn is_requested(&self, _: &Context<'_>, _: &str, _: &str) -> Result<bool, Error> {
        Ok(true)
    }

    fn rotation_path(&self, _: &Context<'_>, mount: &Mount, _: &str) -> Result<String, Error> {
        Ok(format!("{}crl", mount.path()))
    }
}
