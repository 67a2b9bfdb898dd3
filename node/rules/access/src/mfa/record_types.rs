//! The record types of login MFA.

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::{Difference, Merge, Outcome, listed};
use conclave_kernel::{Context, Error, MountTable, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::Encode as _;

use super::clear;
use super::secret::Secret;
use super::table::{Enforcement, Method, Table};
use crate::identity::{self, MEMBERS_SHOWN_MAX, SECOND_FACTOR_GROUP, former};
use crate::person::display_name;

const METHODS: &str = "identity/mfa/method/totp/";
const ENFORCEMENTS: &str = "identity/mfa/login-enforcement/";
const SECRETS: &str = "second factors";

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::LoginMfa, "settings of login MFA", Class::Configuration(&SETTINGS, Merge::Backup))
        .with_references(references),
    RecordType::new(Kind::TotpSecret, SECRETS, Class::Credential(None, Merge::With(merge_secret)))
        .with_restore_warnings(lifted_requirement_warnings),
    RecordType::new(Kind::TotpClearing, "jobs to delete second factors", Class::Derived(Merge::Backup)),
];

const SETTINGS: ObjectType = ObjectType {
    patterns: &["identity/mfa/method/totp/{id}", "identity/mfa/login-enforcement/{name}"],
    read: objects,
    put_back,
};

fn objects(_: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let table: Table = source.parse()?;
    let methods = table.methods.iter().map(|(id, method)| {
        Object::new("MFA method", format!("{METHODS}{id}"), method, method.show().to_json())
    });
    let enforcements = table.enforcements.iter().map(|(name, rule)| {
        let object =
            Object::new("login enforcement", format!("{ENFORCEMENTS}{name}"), rule, rule.show().to_json());
        rule.method_ids.iter().fold(object, |object, id| object.requiring(format!("{METHODS}{id}")))
    });
    Ok(methods.chain(enforcements).collect())
}

fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let mut table = Table::load(ctx)?;
    let mut plan = PutBack::default();

    if earlier.path.starts_with(METHODS) {
        let method: Method = earlier.parse()?;
        if !method.name.is_empty()
            && table.methods.values().any(|other| other.name == method.name && other.id != method.id)
        {
            return Err(Error::invalid("another MFA method has its name now: rename that one first"));
        }
        if table.methods.insert(method.id.clone(), method).is_none() {
            clear::cancel(ctx, &mut plan.txn, earlier.name());
            plan.warnings
                .push("The secrets of this MFA method were deleted with it: generate them again".to_owned());
        }
    } else {
        let rule: Enforcement = earlier.parse()?;
        if let Some(id) = rule.method_ids.iter().find(|id| !table.methods.contains_key(*id)) {
            return Err(Error::invalid(format!("its MFA method is gone: restore {METHODS}{id} first")));
        }
        table.enforcements.insert(rule.name.clone(), rule);
    }

    table.put(ctx, &mut plan.txn)?;
    Ok(plan)
}

fn references(
    _: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let mut all = Vec::new();
    for (name, rule) in source.parse::<Table>()?.enforcements {
        let mounts = rule.mount_accessors.into_iter().map(Reference::Mount);
        let groups = rule.group_ids.into_iter().map(Reference::Group);
        let targets = mounts.chain(groups).chain(rule.entity_ids.into_iter().map(Reference::Entity));
        all.extend(targets.map(|target| (format!("{ENFORCEMENTS}{name}"), target)));
    }
    Ok(all)
}

/// Merges a TOTP secret at a restore. A secret that was destroyed or replaced stays so. A secret that was
/// deleted only because its method or entity was deleted is restored together with that method or entity, since
/// its owner could not log in without it.
fn merge_secret(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let path = difference.path(ctx)?;
    let (method, entity) = path.split_once('/').ok_or_else(stored::unknown)?;
    let has_owner = |ctx: &Context<'_>| {
        Ok::<_, Error>(Table::load(ctx)?.methods.contains_key(method) && identity::is_entity(ctx, entity)?)
    };

    let outcome = match (difference.load_restored::<Secret>(ctx)?, difference.load_present::<Secret>(ctx)?) {
        (None, Some(_)) if has_owner(ctx)? => Some(Outcome::Kept),
        (Some(old), Some(new)) if difference.is_present_newer => {
            (old.value.bytes != new.value.bytes).then_some(Outcome::StaysEnded)
        }
        (Some(_), None) if difference.has_ended() => {
            let present = Context { view: difference.present_view, rng: &mut *ctx.rng, ..*ctx };
            if !has_owner(&present)? && !former::is_offboarded(present.view, present.barrier, entity)? {
                return Ok(());
            }
            Some(Outcome::StaysEnded)
        }
        _ => return Ok(()),
    };

    difference.take_present(txn);
    if difference.present.is_some() && difference.is_present_newer {
        keep_required(ctx, txn, difference.present_view, entity)?;
    }
    if let Some(outcome) = outcome {
        difference.count(outcome, SECRETS, 1);
    }
    Ok(())
}

/// Adds the restored entity to the group whose members need a second factor, if it is a member in the present
/// state. Otherwise the restore would keep the entity's secret, but logins would no longer ask for a code.
fn keep_required(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    present: &dyn View,
    entity: &str,
) -> Result<(), Error> {
    let found = identity::group_by_name(ctx, SECOND_FACTOR_GROUP)?.map(|found| found.value);
    let Some(group) = found.filter(identity::Group::is_without_rights) else { return Ok(()) };
    let is_member = |ctx: &Context<'_>| {
        Ok::<_, Error>(identity::entity(ctx, entity)?.map(|found| found.value.group_ids.contains(&group.id)))
    };
    if is_member(ctx)? == Some(false)
        && is_member(&Context { view: present, rng: &mut *ctx.rng, ..*ctx })? == Some(true)
    {
        identity::join_group_without_rights(ctx, txn, SECOND_FACTOR_GROUP, entity)?;
    }
    Ok(())
}

/// Returns a warning that names the people whose second factor cannot stay required, because the backup lacks
/// their entity, the method or the group.
fn lifted_requirement_warnings(ctx: &mut Context<'_>, present: &dyn View) -> Result<Vec<String>, Error> {
    let members = |ctx: &Context<'_>| match identity::group_by_name(ctx, SECOND_FACTOR_GROUP)? {
        Some(group) => identity::member_ids(ctx, &group.value.id, MEMBERS_SHOWN_MAX),
        None => Ok(Vec::new()),
    };

    let restored = members(ctx)?;
    let mut names = Vec::new();
    let present = Context { view: present, rng: &mut *ctx.rng, ..*ctx };
    for id in members(&present)?.iter().filter(|id| restored.binary_search(id).is_err()) {
        if let Some(found) = identity::entity(&present, id)? {
            names.push(format!("{:?}", display_name(&found.value)));
        }
    }

    if names.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![format!(
        "The group {SECOND_FACTOR_GROUP} no longer demands a second factor of: {}. If they still have a login \
         after the restore, they must set up their second factor again",
        listed(names)
    )])
}
