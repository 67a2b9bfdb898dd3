//! Decides who counts as a different person. The same rule serves for approving requests and for confirming
//! members.

use std::collections::BTreeSet;

use conclave_access::identity::{Entity, ResolvedEntity, former};
use conclave_api::teams::Role;
use conclave_faults::{Bug, planted};
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

use super::record::Request;
use crate::actor::Actor;
use crate::project::member::{self, display_name};
use crate::project::{Project, sponsor};

/// Whether the caller may see, refuse and cancel the requests of all members.
pub(super) fn manages(actor: &Actor<'_>, project: &Project) -> bool {
    project.role_of(actor.policies()) == Some(Role::Maintainer) || actor.is_administrator()
}

/// Returns the caller's entity, if the token comes from a person's own login. Other tokens are refused,
/// because they are made to be handed to programs or other people.
pub(super) fn person<'a>(actor: &Actor<'a>, action: &str) -> Result<&'a ResolvedEntity, Error> {
    match actor.caller.resolved.as_deref() {
        Some(person) if actor.caller.entry.is_persons_login() => Ok(person),
        _ => Err(Error::refused(format!(
            "permission denied: only a person can {action}, with the token of their own login by password, OIDC, LDAP or GitHub. \
             Root tokens, created tokens and services cannot: log in as yourself"
        ))),
    }
}

/// Checks that the caller may approve a request, and returns the requester. Makes `txn` require that the
/// requester's identity and the sponsor records that were consulted stay unchanged.
pub(super) fn check(
    ctx: &Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    project: &Project,
    request: &Request,
) -> Result<ResolvedEntity, Error> {
    if !manages(actor, project) {
        return Err(Error::refused(format!(
            "permission denied: only a maintainer of {} can approve",
            project.name
        )));
    }
    let approver = person(actor, "approve")?;

    let has_role =
        |person: &ResolvedEntity| project.role_of(person.policies.iter().map(String::as_str)).is_some();
    let requester =
        request.person(ctx)?.filter(|person| !request.is_of_member || has_role(person)).ok_or_else(|| {
            Error::refused(format!(
                "{} is no longer a member of {}: refuse the request",
                request.requester, project.name
            ))
        })?;
    compare(ctx, txn, project, approver, &requester, needs_two_people(actor.mounts, project, request))?;
    Ok(requester)
}

/// Checks that the caller is a person who is independent of `member`: neither is a sponsor of the other, and
/// they have no sponsor in common.
pub fn check_independent(
    ctx: &Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    project: &Project,
    member: &ResolvedEntity,
) -> Result<(), Error> {
    compare(ctx, txn, project, person(actor, "confirm a member")?, member, true)
}

/// Returns the names of the maintainers who could approve a request. Administrators are not listed, because they
/// are not known by name. If the requester is deleted or disabled, all enabled maintainers are listed, although
/// they can only refuse.
pub(super) fn candidates(
    ctx: &Context<'_>,
    project: &Project,
    request: &Request,
) -> Result<Vec<String>, Error> {
    let requester = request.person(ctx)?;
    let is_mutual = needs_two_people(&MountTable::load(ctx.view, ctx.barrier)?, project, request);

    let mut names = Vec::new();
    for found in member::all(ctx, project)? {
        if found.role != Role::Maintainer || found.person.entity.disabled {
            continue;
        }
        let verdict = requester.as_ref().map_or(Ok(()), |requester| {
            compare(ctx, &mut Txn::default(), project, &found.person, requester, is_mutual)
        });
        match verdict {
            Ok(()) => names.push(display_name(&found.person.entity).to_owned()),
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }

    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Whether the request is a change that not even a maintainer may make alone. Other requests give nothing that a
/// maintainer lacks, so a maintainer may approve them for a member whom they have sponsored.
fn needs_two_people(mounts: &MountTable, project: &Project, request: &Request) -> bool {
    request.is_change() && project.approves_changes(mounts, &request.environment)
}

/// Refuses an approver who could be the same person as `other`. The approver's sponsors always count. With
/// `is_mutual`, the sponsors of `other` count too.
fn compare(
    ctx: &Context<'_>,
    txn: &mut Txn,
    project: &Project,
    approver: &ResolvedEntity,
    other: &ResolvedEntity,
    is_mutual: bool,
) -> Result<(), Error> {
    txn.preconditions.extend(other.preconditions.iter().cloned());
    let you = &approver.entity;
    let they = &other.entity;
    let name = display_name(they);

    let is_same =
        if planted::is(Bug::SecondLoginApproves) { you.id == they.id } else { is_same_person(you, they) };
    if is_same {
        let why = if you.id == they.id { "" } else { " (the other login has your name or e-mail address)" };
        return Err(Error::refused(format!(
            "permission denied: you cannot approve yourself{why}. Ask another maintainer"
        )));
    }

    let yours = sponsors(ctx, txn, project, approver)?;
    let theirs = if is_mutual { sponsors(ctx, txn, project, other)? } else { Vec::new() };
    let has = |sponsors: &[Entity], person: &Entity| sponsors.iter().any(|one| is_same_person(one, person));
    let (tie, unconfirmed) = if has(&yours, they) {
        (format!("you got your account or role through {name}"), display_name(you))
    } else if has(&theirs, you) {
        (format!("{name} got their account or role through you"), name)
    } else if let Some(common) = yours.iter().find(|sponsor| has(&theirs, sponsor)) {
        (
            format!("you and {name} both got an account or role through {}", display_name(common)),
            display_name(you),
        )
    } else {
        return Ok(());
    };
    Err(Error::refused(format!(
        "permission denied: {tie}, so you could be one person. Ask another maintainer, or have an administrator run: \
         conclave project member confirm {} {}",
        project.name,
        quoted(unconfirmed)
    )))
}

/// Loads the entities of a person's sponsors. A deleted sponsor still counts, with their former names if
/// those are known.
fn sponsors(
    ctx: &Context<'_>,
    txn: &mut Txn,
    project: &Project,
    person: &ResolvedEntity,
) -> Result<Vec<Entity>, Error> {
    let load = |id: String| match ResolvedEntity::load(ctx.view, ctx.barrier, &id)? {
        Some(found) => Ok(found.entity),
        None => {
            Ok(former::load(ctx.view, ctx.barrier, &id)?.unwrap_or_else(|| Entity::new(id.clone(), id, 0)))
        }
    };
    sponsor::of(ctx, txn, project, person)?.into_iter().map(load).collect()
}

/// Whether two entities could be one person, judged by their IDs and login names. `ann` and `ann@example.com`
/// count as one person, but `ann@example.com` and `ann@example.org` do not.
fn is_same_person(one: &Entity, other: &Entity) -> bool {
    let own = login_names(one);
    let others = login_names(other);
    let has_address_of = |addresses: &BTreeSet<String>, names: &BTreeSet<String>| {
        addresses.iter().any(|address| address.split_once('@').is_some_and(|(name, _)| names.contains(name)))
    };
    one.id == other.id
        || !own.is_disjoint(&others)
        || has_address_of(&own, &others)
        || has_address_of(&others, &own)
}

/// Returns all names and e-mail addresses by which an entity is known, in lower case.
fn login_names(entity: &Entity) -> BTreeSet<String> {
    let metadata = entity
        .aliases
        .iter()
        .flat_map(|alias| [&alias.metadata, &alias.custom_metadata])
        .chain([&entity.metadata]);
    let in_metadata = metadata
        .flat_map(|metadata| ["email", "username", "preferred_username"].map(|field| metadata.get(field)));
    let names =
        entity.aliases.iter().map(|alias| &alias.name).chain(in_metadata.flatten()).chain([&entity.name]);
    names.map(|name| name.trim().to_lowercase()).filter(|name| !name.is_empty()).collect()
}
