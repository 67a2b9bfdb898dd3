//! `identity/reset`: locks out a person whose password or phone is lost, and creates the link that lets them
//! in again.
//!
//! ```text
//! end the password, the second factors and the use of all tokens  ->  revoke the tokens, in batches  ->  store the link
//! ```
//!
//! The sender could use the link themselves. So only an administrator can create one, because an
//! administrator could obtain the person's rights anyway.

use conclave_access::identity::{self, Entity};
use conclave_access::mfa::{self, enrolment};
use conclave_access::person;
use conclave_access::policy::{Acl, Right};
use conclave_api::teams::{ResetLink, ResetRequest};
use conclave_kernel::finding::Finding;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply};
use conclave_logins::{METHODS, invited};
use conclave_schema::payload::Payload;
use conclave_system::credentials::{self, Credentials};
use conclave_system::invitation::{Invitation, Reset};
use conclave_system::reset::{Extent, extent};

use super::{account, manage, standing};
use crate::{Actor, Draft, service};

const TTL_S_DEFAULT: u64 = manage::DAY_S;
/// Maximum number of people that one finding names.
const NAMED_MAX: usize = 20;

pub fn reset(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    typed: &str,
    payload: Payload<'_, ResetRequest>,
) -> Result<Plan<ResetLink>, Error> {
    actor.require_administrator("reset an account")?;
    let mut draft = Draft::of(actor);
    let entity =
        draft.step(ctx, "identity", |ctx, mounts, txn| person::find_or_create(ctx, txn, mounts, typed))?;
    if actor.entity().is_some_and(|own| own.id == entity.id) {
        return Err(Error::invalid(
            "your own token would be revoked before you have the link: ask another administrator, or use a root token",
        ));
    }

    let (mount, name) = user_of(ctx, actor.mounts, &entity, typed)?;
    let user_path = format!("{}users/{name}", mount.path());
    actor.acl().require(&Right::new(Operation::Write, format!("{user_path}/password")))?;

    // Each pass of this request locks the person out again, so the second pass covers the tokens that were
    // issued while the first was being committed.
    let not_before_ms =
        draft.step(ctx, "identity", |ctx, _, txn| identity::plan_refuse_tokens(ctx, txn, &entity.id))?;
    draft.step(ctx, &user_path, |ctx, _, txn| {
        let devices = mfa::fingerprints(ctx, &entity.id)?;
        txn.append(invited::end_password(ctx, mount, &name, &devices)?);
        Ok(())
    })?;

    let ttl_s = payload.parse()?.ttl.get()?.unwrap_or(TTL_S_DEFAULT);
    let mut link = Invitation {
        role: "reset".to_owned(),
        reset: Some(Reset { entity_id: entity.id.clone(), not_before_ms }),
        ..manage::blank(ctx, actor, mount, &name, ttl_s)?
    };
    let enrolment = account::plan(ctx, &mut draft, mount, &link)?;

    // Check the link before anything is committed, so that nobody is locked out for a link that would be
    // refused.
    draft.read(ctx, |ctx| enrolment.enforce(ctx))?;
    standing::rights(&link).iter().try_for_each(|right| actor.acl().require(right))?;
    manage::check_maker(ctx, actor, &mut draft, &link)?;
    let earlier = manage::pending_within_limits(ctx, &link, &[name.clone()].into())?;

    // The first pass commits only the lockout.
    if invited::has_password(ctx, mount, &name)? == Some(true) {
        return Ok(unfinished(draft));
    }

    // Later passes revoke the person's tokens, one batch at a time.
    let all = Credentials {
        engines: actor.types.engines,
        methods: METHODS,
        mounts: actor.mounts,
        grants: crate::GRANT_TYPES,
    };
    let extent = extent(ctx, all, &entity)?;
    draft.step(ctx, "auth/token", |ctx, _, txn| credentials::end(ctx, txn, &extent.ending.first))?;
    // The user's earlier logins may have had another entity, or none.
    if !extent.ending.is_whole() || service::end_tokens(ctx, &mut draft, mount, &name)? {
        return Ok(unfinished(draft));
    }

    // The last pass stores the link, in place of any earlier link.
    for old in earlier.iter().filter(|old| old.mount_uuid == link.mount_uuid) {
        draft.step(ctx, "sys/invitations", |ctx, _, txn| Invitation::delete(ctx, txn, &old.id))?;
        draft.warnings.push(format!("The earlier link for {name} no longer works"));
    }
    let shown = ResetLink {
        created: manage::new_link(ctx, &mut link),
        still_valid: credentials::owned_counts(&extent.staying),
    };
    draft.step(ctx, "sys/invitations", |ctx, _, txn| link.put(ctx, txn))?;
    draft.warnings.extend(left_open(actor.mounts, mount, &entity, &extent));
    Ok(draft.finish(Reply::of(&shown)))
}

/// Commits the draft as one step of a reset. The server continues with the next step by itself, so the client
/// gets this response only if the request runs out of time.
fn unfinished(draft: Draft<'_>) -> Plan<ResetLink> {
    let warnings = vec!["The person is locked out, and there is no link yet: repeat this request".to_owned()];
    draft.finish(Reply { has_more_steps: true, warnings, ..Reply::empty(202) })
}

/// Returns the login mount and the username whose password is reset. If the entity has several passwords,
/// `typed` must select one.
fn user_of<'m>(
    ctx: &Context<'_>,
    mounts: &'m MountTable,
    entity: &Entity,
    typed: &str,
) -> Result<(&'m Mount, String), Error> {
    let logins = || {
        mounts.iter().flat_map(|mount| entity.aliases_at(mount.accessor()).map(move |alias| (mount, alias)))
    };
    let is_named = |mount: &Mount| typed.starts_with(mount.path()) || typed.starts_with(mount.own_path());
    let names_mount = logins().any(|(mount, _)| is_named(mount));

    let mut users = Vec::new();
    for (mount, alias) in logins().filter(|(mount, _)| !names_mount || is_named(mount)) {
        let name = alias.name.to_ascii_lowercase();
        if invited::has_password(ctx, mount, &name)?.is_some() {
            users.push((mount, name));
        }
    }

    let is_typed =
        |(mount, name): &&(&Mount, String)| typed.ends_with(&format!("{}{name}", mount.own_path()));
    if let Some(user) = users.iter().find(is_typed) {
        return Ok(user.clone());
    }
    if users.len() > 1 {
        let names = Vec::from_iter(users.iter().map(|(mount, name)| format!("{}{name}", mount.own_path())));
        return Err(Error::invalid(format!(
            "{typed:?} has several passwords: name one of {}",
            names.join(", ")
        )));
    }
    users.pop().ok_or_else(|| {
        Error::invalid(format!(
            "{typed:?} has no password here: reset it where they log in. Then revoke their tokens with 'conclave token revoke \
             -entity={}'. To replace a second factor, run 'conclave auth totp -path=METHOD NAME' with -remove, and then without",
            entity.id
        ))
    })
}

/// Returns warnings about what a reset leaves as it is: other logins, other credentials, and a disabled
/// entity.
fn left_open(mounts: &MountTable, own: &Mount, entity: &Entity, extent: &Extent) -> Vec<String> {
    let id = &entity.id;
    let mut warnings = Vec::new();

    let others = mounts.iter().filter(|mount| {
        entity.aliases_at(mount.accessor()).count() > usize::from(mount.uuid() == own.uuid())
    });
    let others = Vec::from_iter(others.map(Mount::path)).join(", ");
    if !others.is_empty() {
        warnings.push(format!(
            "The person also logs in at {others}. Those tokens and second factors were revoked too, but the logins were not reset"
        ));
    }

    let counts =
        Vec::from_iter(extent.staying.iter().map(|(name, count)| format!("{name}: {count}"))).join(", ");
    if !counts.is_empty() {
        warnings.push(format!(
            "Everything else that the person holds or has made stays valid ({counts}). If a stranger may have used the account, list \
             it all with 'conclave identity offboard -dry-run {id}', and revoke their credentials with 'conclave leaked -revoke ID'"
        ));
    }

    if entity.disabled {
        warnings.push(format!(
            "The entity is disabled, so the link works only after: conclave write identity/entity/id/{id} disabled=false"
        ));
    }
    warnings
}

/// Returns `doctor`'s finding about invited people who log in with a password alone. Users whom the caller
/// may not list are only counted.
pub fn finding(ctx: &Context<'_>, acl: &Acl, mounts: &MountTable) -> Result<Option<Finding>, Error> {
    let mut count = 0;
    let mut names = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.is_auth()) {
        let may_list = acl.could(&Right::new(Operation::List, format!("{}users/", mount.path())));
        invited::each(ctx, mount, |name| {
            if !enrolment::is_required_of(ctx, mount, &name)? {
                count += 1;
                if may_list && names.len() < NAMED_MAX {
                    names.push(format!("{}{name}", mount.own_path()));
                }
            }
            Ok(())
        })?;
    }

    if count == 0 {
        return Ok(None);
    }

    let commands = names.iter().map(|name| format!("conclave auth reset {}", quoted(name))).collect();
    names.insert(0, format!("Invited people who now log in with a password alone: {count}"));
    let remedy = "Have them set up a second factor in the console, or send them a reset link";
    Ok(Some(Finding { commands, ..Finding::new("second-factor-removed", names.join("; "), remedy) }))
}
