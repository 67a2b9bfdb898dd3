//! `issue`, `sign` and `sign-verbatim`.

use std::sync::Arc;

use conclave_kernel::lease::secret::{self, NewSecret};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Request, fields};
use conclave_keys::key_type::Family;
use conclave_proto::log::Txn;
use serde_json::json;

use super::output::{Document, Output};
use super::request::{flag, issuer_reference, key_type, text, with_new_key};
use crate::catalog::Authority;
use crate::issuance::{Issuing, Leaf, Order, requested_extensions};
use crate::names::{self, Names};
use crate::policy::Policy;
use crate::records::{ENGINE, now_s};
use crate::role::{self, ANY, Role};
use crate::validity::Wanted;
use crate::x509::csr::Csr;
use crate::x509::extension::{self, BASIC_CONSTRAINTS};
use crate::x509::signature::{PrivateKey, PublicKey};
use crate::x509::template::Identity;

/// One request for a certificate.
struct Call<'a> {
    mount: &'a Mount,
    request: &'a Request<'a>,
    role_name: &'a str,
    output: Output,
    txn: Txn,
    warnings: Vec<String>,
}

impl<'a> Call<'a> {
    fn new(
        ctx: &Context<'_>,
        mount: &'a Mount,
        request: &'a Request<'a>,
        role_name: &'a str,
    ) -> Result<Self, Error> {
        Ok(Self {
            mount,
            request,
            role_name,
            output: Output::of(request)?,
            txn: mount.guarded_txn(ctx),
            warnings: Vec::new(),
        })
    }

    fn role(&mut self, ctx: &Context<'_>) -> Result<Arc<Role>, Error> {
        let found = Role::load(ctx, self.mount.uuid(), self.role_name)?
            .ok_or_else(|| Error::invalid("unknown role"))?;
        self.txn.require(role::record_key(ctx, self.mount.uuid(), self.role_name), found.revision);
        Ok(found.value)
    }

    /// Policies know the path, so only the path may name another issuer than the role's.
    fn issuing<'b>(
        &self,
        ctx: &Context<'_>,
        authority: &'b Authority<'b>,
        role: &Role,
    ) -> Result<Issuing<'b>, Error> {
        let in_path = self.request.param("issuer_ref");
        Issuing::of(ctx, authority, if in_path.is_empty() { &role.issuer_ref } else { in_path })
    }

    fn order<'r>(
        &mut self,
        ctx: &Context<'_>,
        role: &'r Role,
        csr: Option<&Csr>,
        family: Family,
    ) -> Result<Order<'r>, Error> {
        let names = Names::of_request(role, self.request.body, csr, &mut self.warnings)?;
        Ok(Order {
            identity: names.into_identity(role, &mut self.warnings)?,
            family,
            validity: Wanted::of_request(self.request.body)?,
            policy: Some(Policy::of(ctx, role, self.request.requester.entity_id)?),
            extensions: Vec::new(),
        })
    }

    fn warn_of_constraints(&mut self, role: &Role, csr: &Csr) {
        if extension::find(&csr.extensions, BASIC_CONSTRAINTS).is_some()
            && !role.basic_constraints_valid_for_non_ca
        {
            self.warnings.push(
                "specified CSR contained a Basic Constraints extension that was ignored during issuance"
                    .to_owned(),
            );
        }
    }

    fn finish(
        self,
        ctx: &mut Context<'_>,
        leaf: Leaf<'_>,
        public: &PublicKey,
        private: Option<&PrivateKey>,
    ) -> Result<Plan, Error> {
        let Self { mount, request, role_name, output, mut txn, warnings } = self;
        let (issuing, has_lease) = (leaf.issuing, leaf.role.generate_lease);
        let certificate = leaf
            .issue(ctx, &mut txn, role_name, public, request.requester.maker(), request.requester.entity_id)?
            .certificate;
        let mut data = json!({
            "serial_number": certificate.serial.text(),
            "not_before": certificate.not_before_s,
            "expiration": certificate.not_after_s,
            "issuing_ca": output.certificate(&issuing.issuer.certificate),
        });
        let without_roots = flag(request, "remove_roots_from_chain")?;
        let chain = issuing.ca_chain.iter().filter(|link| !(without_roots && link.issuer == link.subject));
        let chain: Vec<String> = chain.map(|link| output.certificate(link)).collect();
        if !chain.is_empty() {
            data["ca_chain"] = chain.into();
        }
        let mut reply = output.reply(
            data,
            &Document::of_certificate(&certificate, &issuing.ca_chain, private),
            warnings,
        )?;
        if has_lease {
            let ttl_s = (certificate.not_after_s - now_s(ctx)).max(1).cast_unsigned();
            let (path, data) = (request.full_path.to_owned(), certificate.serial.text().into());
            let new = NewSecret { engine: ENGINE, path, group: role_name, ttl_s, max_ttl_s: ttl_s, data };
            reply.lease = secret::grant(ctx, &mut txn, mount, &request.requester, new)?;
        }
        Ok(Plan { txn, reply })
    }
}

pub fn issue(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    let mut call = Call::new(ctx, mount, request, request.param("role"))?;
    let (role, authority) = (call.role(ctx)?, Authority::load(ctx, mount.uuid())?);
    let key_type = if role.key_type != ANY {
        if request.body.contains_key("key_type") || request.body.contains_key("key_bits") {
            call.warnings
                .push("parameters key_type and key_bits ignored as role had specific values".to_owned());
        }
        role::generated_type(&role.key_type, role.key_bits)?
    } else if text(request, "key_type")?.is_empty() {
        return Err(Error::invalid(
            "role key type \"any\" not allowed for issuing certificates without providing key_type and/or key_bits request parameters",
        ));
    } else {
        key_type(request)?
    };
    let issuing = call.issuing(ctx, &authority, &role)?;
    let order = call.order(ctx, &role, None, key_type.family())?;
    // First, so that a request that is refused costs no key.
    let leaf = Leaf::checked(ctx, mount, &issuing, &role, order, &mut call.warnings)?;
    with_new_key(ctx, request, key_type, |ctx, key| call.finish(ctx, leaf, &key.public()?, Some(&key)))
}

pub fn sign(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let mut call = Call::new(ctx, mount, request, request.param("role"))?;
    let (role, authority) = (call.role(ctx)?, Authority::load(ctx, mount.uuid())?);
    let issuing = call.issuing(ctx, &authority, &role)?;
    let csr = Csr::from_pem(ctx, &text(request, "csr")?)?;
    role.check_key(&csr.public_key)?;
    let order = call.order(ctx, &role, Some(&csr), csr.public_key.family())?;
    let leaf = Leaf::checked(ctx, mount, &issuing, &role, order, &mut call.warnings)?;
    call.warn_of_constraints(&role, &csr);
    call.finish(ctx, leaf, &csr.public_key, None)
}

/// A role gives only its issuer, its limits of time, and what is stored.
pub fn sign_verbatim(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let role_name = if request.param("role").is_empty() {
        text(request, "role")?
    } else {
        request.param("role").to_owned()
    };
    let mut call = Call::new(ctx, mount, request, &role_name)?;
    let named = if role_name.is_empty() {
        Arc::new(Role { issuer_ref: issuer_reference(request)?, ..Role::default() })
    } else {
        call.role(ctx)?
    };
    let base = Role {
        issuer_ref: named.issuer_ref.clone(),
        not_after_bound: named.not_after_bound.clone(),
        not_before_bound: named.not_before_bound.clone(),
        ttl: named.ttl,
        max_ttl: named.max_ttl,
        not_before_duration: named.not_before_duration,
        generate_lease: named.generate_lease,
        no_store: named.no_store,
        basic_constraints_valid_for_non_ca: named.basic_constraints_valid_for_non_ca,
        ..Role::unrestricted()
    };
    let own = [
        "key_usage",
        "ext_key_usage",
        "ext_key_usage_oids",
        "signature_bits",
        "use_pss",
        "basic_constraints_valid_for_non_ca",
    ];
    let given = request.body.iter().filter(|(name, _)| own.contains(&name.as_str()));
    let role: Role =
        fields::merged(&base, &given.map(|(name, value)| (name.clone(), value.clone())).collect())?;
    role.check_signature_bits()?;
    let authority = Authority::load(ctx, mount.uuid())?;
    let issuing = call.issuing(ctx, &authority, &role)?;
    let csr = Csr::from_pem(ctx, &text(request, "csr")?)?;
    let order = Order {
        identity: Identity::new(
            csr.subject.clone(),
            [csr.names.clone(), names::other_names(request.body)?].concat(),
        )?,
        family: csr.public_key.family(),
        validity: Wanted::of_request(request.body)?,
        policy: None,
        extensions: requested_extensions(&csr, false)?,
    };
    let leaf = Leaf::checked(ctx, mount, &issuing, &role, order, &mut call.warnings)?;
    call.warn_of_constraints(&role, &csr);
    call.finish(ctx, leaf, &csr.public_key, None)
}
