//! A person sets up their own second factor.
//!
//! The secret that is offered is not stored. The client sends it back with a passcode, so a factor is required only once the device is
//! known to work, and an earlier offer reveals nothing.

use conclave_api::identity::{EnrolmentRequest, TotpMethodRequest, TotpOffer, TotpSecret};
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_keys::totp::otpauth;
use conclave_proto::log::Txn;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::table::{Enforcement, Method, Table};
use super::{check, secret};
use crate::identity::{self, Entity, ResolvedEntity, new_id};

/// Of the method, the group and the enforcement.
const NAME: &str = identity::SECOND_FACTOR_GROUP;

/// What an entity's logins at one mount require, or will once it has a second factor.
pub struct Enrolment {
    table: Table,
    who: ResolvedEntity,
    /// Those that apply already.
    demanded: Vec<Enforcement>,
    /// Clients ask for the first method of each enforcement. All of them get the one secret, in the form of the first. Never empty.
    methods: Vec<Method>,
}

impl Enrolment {
    pub fn of(ctx: &mut Context<'_>, mount: &Mount, entity_id: &str) -> Result<Self, Error> {
        let who = ResolvedEntity::load(ctx.view, ctx.barrier, entity_id)?.ok_or(Error::Denied)?;
        let table = Table::load(ctx)?;
        let demanded: Vec<Enforcement> = table.matching(mount, &who).into_iter().cloned().collect();
        let rules = demanded.iter().chain(table.enforcements.get(NAME).filter(|_| demanded.is_empty()));
        let mut methods: Vec<Method> =
            rules.filter_map(|rule| table.methods.get(rule.method_ids.first()?).cloned()).collect();
        methods.sort_by(|one, other| one.id.cmp(&other.id));
        methods.dedup();
        if methods.is_empty() {
            let settings = TotpMethodRequest { issuer: "Conclave".to_owned(), ..Default::default() };
            methods.push(match table.methods.values().find(|method| method.name == NAME) {
                Some(method) => method.clone(),
                None => Method::of(new_id(ctx), NAME.to_owned(), settings)?,
            });
        }
        Ok(Self { table, who, demanded, methods })
    }

    pub fn is_required(&self) -> bool {
        !self.demanded.is_empty()
    }

    /// A new secret, which authenticator apps show as that of `account`.
    pub fn offer(&self, ctx: &mut Context<'_>, account: &str) -> Result<TotpOffer, Error> {
        let mut bytes = Zeroizing::new(vec![0; self.methods[0].key_bytes]);
        ctx.rng.fill_bytes(&mut bytes);
        let TotpSecret { url, barcode } = secret::show(&self.methods[0], account, &bytes)?;
        let secret = otpauth::read(&url).unwrap_or_default().secret;
        Ok(TotpOffer { url, barcode, secret })
    }

    /// Checks a code of the present device as a login does. A refusal comes with the transaction that counts it.
    pub fn check_present(&self, ctx: &mut Context<'_>, passcode: &str) -> Result<(Txn, bool), Error> {
        let mut codes = Codes::default();
        let mut txn = Txn::default();
        for method in &self.methods {
            codes.add_header(&Zeroizing::new(format!("{}:{passcode}", method.id)))?;
        }
        let demanded = Vec::from_iter(&self.demanded);
        let verdict = check::codes(ctx, &mut txn, &self.table, &demanded, &self.who.entity.id, &codes)?;
        Ok((txn, verdict.is_ok()))
    }

    /// Stores the secret in `body` if its passcode is right, and requires it at the entity's logins. The passcode can still serve one.
    pub fn plan(&self, ctx: &mut Context<'_>, body: &Map<String, Value>) -> Result<Txn, Error> {
        let Method { scheme, key_bytes, .. } = self.methods[0];
        let request = EnrolmentRequest::parse(body)?;
        let text = request.totp_secret.unwrap_or_default();
        let bytes = otpauth::secret(&text).filter(|bytes| bytes.len() == key_bytes).ok_or_else(|| {
            Error::invalid(format!(
                "totp_secret must be {key_bytes} bytes in base32, as the one that was offered"
            ))
        })?;
        let passcode = required_passcode(&request.passcode.get()?, "passcode")?;
        if scheme.step_of(&bytes, ctx.agreed_ms, &passcode).is_none() {
            return Err(Error::invalid(
                "the passcode is wrong: scan the QR code that was shown last, check your device's clock, and enter a new code",
            ));
        }
        self.check_other_logins(ctx)?;
        let mut txn = self.enforce(ctx)?;
        txn.preconditions.extend(self.who.preconditions.iter().cloned());
        for method in &self.methods {
            secret::replace(ctx, &mut txn, (&method.id, &self.who.entity.id), scheme, &bytes)?;
        }
        Ok(txn)
    }

    /// A device serves all logins of an entity. One that needs no code must not replace what guards another.
    fn check_other_logins(&self, ctx: &Context<'_>) -> Result<(), Error> {
        let entity = &self.who.entity;
        let mounts = MountTable::load(ctx.view, ctx.barrier)?;
        let mut logins = mounts.iter().filter(|mount| entity.alias_at(mount.accessor()).is_some());
        if self.is_required() || logins.all(|mount| self.table.matching(mount, &self.who).is_empty()) {
            return Ok(());
        }
        for method in &self.methods {
            if secret::load(ctx, &method.id, &entity.id)?.is_some() {
                return Err(Error::invalid(
                    "your second factor guards another login: ask an administrator to replace it",
                ));
            }
        }
        Ok(())
    }

    /// Puts the entity into the group whose logins need a code, unless they need one already.
    pub fn enforce(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        let mut table = self.table.clone();
        let method = &self.methods[0];
        table.require(&mut txn);
        if self.is_required() {
            return Ok(txn);
        }
        let group = identity::join_group_without_rights(ctx, &mut txn, NAME, &self.who.entity.id)?;
        let rule = table.enforcements.entry(NAME.to_owned()).or_insert_with(|| Enforcement {
            id: new_id(ctx),
            name: NAME.to_owned(),
            method_ids: vec![method.id.clone()],
            ..Enforcement::default()
        });
        if !rule.group_ids.contains(&group) {
            rule.group_ids.push(group);
            table.methods.insert(method.id.clone(), method.clone());
            table.put(ctx, &mut txn)?;
        }
        Ok(txn)
    }
}

/// Whether the logins of this name need a second factor. One without an entity gets a new one, which is in no group.
pub fn is_required_of(ctx: &Context<'_>, mount: &Mount, alias: &str) -> Result<bool, Error> {
    let found = identity::entity_by_alias(ctx, mount.accessor(), alias)?;
    let entity = found.map_or_else(|| Entity::new(String::new(), String::new(), 0), |found| found.value);
    let who = ResolvedEntity::after_login(ctx.view, ctx.barrier, entity)?;
    Ok(!Table::load(ctx)?.matching(mount, &who).is_empty())
}

/// The keyed hash of the secret that `body` would set up.
pub fn fingerprint_in(ctx: &Context<'_>, body: &Map<String, Value>) -> Result<Option<String>, Error> {
    let text = EnrolmentRequest::parse(body)?.totp_secret;
    Ok(text.and_then(|text| otpauth::secret(&text)).map(|bytes| secret::fingerprint(ctx.barrier, &bytes)))
}

/// Apps show a passcode with a space in it.
pub fn required_passcode(given: &str, field: &str) -> Result<String, Error> {
    let passcode: String = given.split_whitespace().collect();
    if passcode.is_empty() { Err(Error::invalid(format!("missing {field}"))) } else { Ok(passcode) }
}
