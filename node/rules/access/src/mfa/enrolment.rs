//! A person sets up their own second factor.
//!
//! The secret that is offered is not stored. The client sends it back with a passcode, so a factor is required only once the device is
//! known to work, and an earlier offer reveals nothing.

use conclave_api::identity::{EnrolmentRequest, TotpMethodRequest, TotpOffer, TotpSecret};
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, View};
use conclave_keys::totp::otpauth;
use conclave_proto::log::Txn;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::secret::{FirstPasscode, Secret};
use super::table::{Enforcement, Method, Table};
use super::{check, secret};
use crate::identity::{self, Entity, ResolvedEntity, new_id};

/// The name of the method, the group and the enforcement that enrolment creates.
const NAME: &str = identity::SECOND_FACTOR_GROUP;

/// The MFA methods that an entity's logins at one mount require, or will require once the entity has a second factor.
pub struct Enrolment {
    table: Table,
    who: ResolvedEntity,
    /// The enforcements that already apply.
    demanded: Vec<Enforcement>,
    /// The methods to enrol in, never empty. Clients ask for the first method of each enforcement. All these
    /// methods get the same secret, with the parameters of the first.
    methods: Vec<Method>,
}

impl Enrolment {
    pub fn of(ctx: &mut Context<'_>, mount: &Mount, entity_id: &str) -> Result<Self, Error> {
        let who = ResolvedEntity::load(ctx.view, ctx.barrier, entity_id)?.ok_or(Error::Denied)?;
        let table = Table::load(ctx)?;
        let demanded: Vec<Enforcement> = table.matching(mount, &who).into_iter().cloned().collect();

        // If no enforcement applies yet, enrolment puts the entity under the standard enforcement, so use its methods.
        let standard = if demanded.is_empty() { table.enforcements.get(NAME) } else { None };
        let rules = demanded.iter().chain(standard);
        let mut methods: Vec<Method> =
            rules.filter_map(|rule| table.methods.get(rule.method_ids.first()?).cloned()).collect();
        methods.sort_by(|one, other| one.id.cmp(&other.id));
        methods.dedup();

        // Without an enforcement, use the standard method, which is created later if it is missing.
        if methods.is_empty() {
            let settings = TotpMethodRequest { issuer: "Conclave".to_owned(), ..Default::default() };
            methods.push(match table.methods.values().find(|method| method.name == NAME) {
                Some(method) => method.clone(),
                None => Method::from_request(new_id(ctx), NAME.to_owned(), settings)?,
            });
        }
        Ok(Self { table, who, demanded, methods })
    }

    pub fn is_required(&self) -> bool {
        !self.demanded.is_empty()
    }

    /// Generates a secret to offer. Authenticator apps show it under the name `account`.
    pub fn offer(&self, ctx: &mut Context<'_>, account: &str) -> Result<TotpOffer, Error> {
        let mut bytes = Zeroizing::new(vec![0; self.methods[0].key_bytes]);
        ctx.rng.fill_bytes(&mut bytes);
        let TotpSecret { url, barcode } = secret::show(&self.methods[0], account, &bytes)?;
        let secret = otpauth::read(&url).unwrap_or_default().secret;
        Ok(TotpOffer { url, barcode, secret })
    }

    /// Checks a code of the current device as a login does, and returns whether it is right. The transaction
    /// counts a wrong code, or marks a right one as used.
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

    /// Stores the secret in `body` if its passcode is right, and requires it at the entity's logins. The
    /// passcode is used up, because others may have seen it. `first_passcode` is accepted in its place at one login.
    pub fn plan(
        &self,
        ctx: &mut Context<'_>,
        body: &Map<String, Value>,
        first_passcode: Option<&str>,
    ) -> Result<Txn, Error> {
        let Method { scheme, key_bytes, .. } = self.methods[0];
        let request = EnrolmentRequest::parse(body)?;
        let text = request.totp_secret.unwrap_or_default();
        let bytes = otpauth::secret(&text).filter(|bytes| bytes.len() == key_bytes).ok_or_else(|| {
            Error::invalid(format!(
                "totp_secret must be {key_bytes} bytes in base32, like the secret that was offered"
            ))
        })?;

        let passcode = required_passcode(&request.passcode.get()?, "passcode")?;
        let mut new = Secret::new(scheme, &bytes);
        new.used_step = scheme.step_of(&bytes, ctx.agreed_ms, &passcode).ok_or_else(|| {
            Error::invalid(
                "the passcode is wrong: scan the QR code that was shown last, check your device's clock, and enter a new code",
            )
        })?;
        new.first_passcode = first_passcode.map(|code| FirstPasscode::new(ctx, code));

        self.check_other_logins(ctx)?;
        let mut txn = self.enforce(ctx)?;
        txn.preconditions.extend(self.who.preconditions.iter().cloned());
        for method in &self.methods {
            secret::replace(ctx, &mut txn, (&method.id, &self.who.entity.id), &new)?;
        }
        Ok(txn)
    }

    /// Checks that the new secret does not replace one that guards another login. An entity has the same secret
    /// at all login mounts. So somebody who has logged in at a mount that needs no code must not be able to
    /// replace that secret.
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

/// Whether logins by this alias need a second factor. An alias without an entity is judged as a new entity,
/// which is in no group.
pub fn is_required_of(ctx: &Context<'_>, mount: &Mount, alias: &str) -> Result<bool, Error> {
    let found = identity::entity_by_alias(ctx, mount.accessor(), alias)?;
    let entity = found.map_or_else(|| Entity::new(String::new(), String::new(), 0), |found| found.value);
    let who = ResolvedEntity::after_login(ctx.view, ctx.barrier, entity)?;
    Ok(!Table::load(ctx)?.matching(mount, &who).is_empty())
}

/// Returns the harm of a `changed` state in which nobody could set up a second factor, because the group that people
/// join for it would give rights. A group of that name which no enforcement uses may be meant for something else, so
/// it is judged only if `is_strict`.
pub(crate) fn harm_to_enrolments(
    ctx: &mut Context<'_>,
    changed: &dyn View,
    is_strict: bool,
) -> Result<Option<Harm>, Error> {
    let before = identity::group_by_name(ctx, NAME)?.map(|found| found.value);
    let table = Table::load(ctx)?;
    let enforced_ids = table.enforcements.get(NAME).map_or(&[][..], |rule| &rule.group_ids);
    let is_in_use = before.as_ref().is_some_and(|group| enforced_ids.contains(&group.id));
    if !(is_in_use || is_strict) || before.is_some_and(|group| !group.is_without_rights()) {
        return Ok(None);
    }

    if identity::group_by_name(&Context { view: changed, rng: &mut *ctx.rng, ..*ctx }, NAME)?
        .is_none_or(|found| found.value.is_without_rights())
    {
        return Ok(None);
    }
    let text = format!(
        "Nobody can then set up a second factor or accept an invitation. People join the group {NAME} by themselves, \
         so it must be internal, have no policies and be in no other group: use another group"
    );
    Ok(Some(Harm::new(HarmKind::LiftedSafeguard, text)))
}

/// The keyed hash of the secret that `body` would set up.
pub fn fingerprint_in(ctx: &Context<'_>, body: &Map<String, Value>) -> Result<Option<String>, Error> {
    let text = EnrolmentRequest::parse(body)?.totp_secret;
    Ok(text.and_then(|text| otpauth::secret(&text)).map(|bytes| secret::fingerprint(ctx.barrier, &bytes)))
}

/// Returns the passcode without whitespace, since apps show it with a space. Fails if it is empty.
pub fn required_passcode(given: &str, field: &str) -> Result<String, Error> {
    let passcode: String = given.split_whitespace().collect();
    if passcode.is_empty() { Err(Error::invalid(format!("missing {field}"))) } else { Ok(passcode) }
}
