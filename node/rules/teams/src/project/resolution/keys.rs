//! Resolves the names of an environment's keys, and which of them are empty. This needs no right to read values.

use conclave_access::policy::Acl;
use conclave_api::kv::KeyOrigins;
use conclave_api::teams::{ResolvedEnvironment, ResolvedSecret, SECRET_ITSELF};
use conclave_kernel::{Context, Error, Message, Reply};
use conclave_kv::Location;
use conclave_kv::member::{Member, Outline};
use conclave_kv::references::Rights;

use super::contents::{Holders, ServiceRights};
use super::overrides::Overrides;
use super::selection::{BYTES_MAX, Resolution, Selection, too_large};

const UNRESOLVED: &str =
    "one of its references is broken, or leads to a key that is not shared. A maintainer can see which";
const UNSHARED: &str = "it refers to a key that is not shared with the environment's services: \
    'conclave project share' shares it";

pub(super) fn resolve(
    ctx: &Context<'_>,
    selection: &Selection<'_>,
    members: &[Member<'_>],
    mut resolved: ResolvedEnvironment,
) -> Result<Resolution, Error> {
    let Rights { caller, table } = selection.rights;
    let (known, hidden): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.may_read_keys(caller));
    if let Some(first) = hidden.first()
        && (known.is_empty() || !selection.is_whole())
    {
        return selection.deny(ctx, first, "subkeys", false);
    }
    resolved.hidden = hidden.len();

    let overrides = Overrides::find(ctx, selection.whole_environment(), known.iter().copied())?;
    let mut holders = Holders::default();
    let mut outliner = Outliner::new(selection);
    let mut bytes = 0;
    for member in known {
        let Some(version) = member.version(ctx) else {
            resolved.deleted.extend(member.deleted_version(ctx).map(|number| (member.name.clone(), number)));
            continue;
        };

        let mut outline = outliner.describe(ctx, member)?;
        overrides.remove_from_outline(member, &mut outline);
        if outline.problem.is_none() && outliner.locks_services_out(ctx, member, &outline)? {
            outline.problem = Some(Message::new(UNSHARED));
        }
        let labels = member.labels();
        bytes += outline.keys.iter().chain(labels.values()).map(String::len).sum::<usize>();
        if bytes > BYTES_MAX {
            return Err(too_large(BYTES_MAX >> 20, "MiB of keys"));
        }
        holders.add(&member.name, &outline.keys);
        resolved.secrets.push(ResolvedSecret {
            name: member.name.clone(),
            path: member.path(),
            version,
            keys: outline.keys,
            encrypted: outline.is_encrypted,
            guarded: outline.guarded,
            leaked: if member.may_read_values(caller) { member.leaked_keys(ctx)? } else { Vec::new() },
            labels,
            problem: outline.problem.as_deref().unwrap_or_default().to_owned(),
            origins: outline.origins,
            ..ResolvedSecret::default()
        });
    }
    resolved.duplicates = holders.duplicates.into_keys().collect();

    if let Some((project, environment)) = &selection.home {
        resolved.needs_approval = project.approves_changes(table, &environment.name)
            || !Member::named(ctx, &selection.folder, &resolved.default_secret)?.may_write(caller);
    }
    Ok(Resolution::Resolved { reply: Box::new(Reply::of(&resolved)), reads: Vec::new(), mark: None })
}

/// Returns the members that must be read for the value of `key`. These are the members that have the key, and, unless
/// that settles it, those whose keys are not known.
pub(super) fn possible_holders<'a>(
    ctx: &Context<'_>,
    selection: &Selection<'_>,
    members: Vec<Member<'a>>,
    key: &str,
) -> Result<Vec<Member<'a>>, Error> {
    // Without any value, the read of the members themselves gives the right error.
    if members.iter().all(|member| member.version(ctx).is_none()) {
        return Ok(members);
    }

    let mut possible = Vec::new();
    let mut outliner = Outliner::new(selection);
    for member in members {
        if !member.may_read_keys(selection.rights.caller) {
            possible.push((member, false));
        } else if member.version(ctx).is_some() {
            let outline = outliner.describe(ctx, &member)?;
            let has_key = outline.keys.iter().any(|own| own == key);
            // Of the named secrets, a later one overrides the earlier ones.
            if has_key && !selection.is_whole() {
                possible.clear();
            }
            if has_key || outline.is_encrypted || outline.lacks_inherited {
                possible.push((member, has_key));
            }
        }
    }

    if selection.is_whole() && possible.iter().any(|(_, has_key)| *has_key) {
        possible.retain(|(_, has_key)| *has_key);
    }
    Ok(possible.into_iter().map(|(member, _)| member).collect())
}

/// Describes secrets whose keys the caller may know.
struct Outliner<'a> {
    rights: &'a Rights<'a>,
    services: Option<ServiceRights<'a>>,
}

impl<'a> Outliner<'a> {
    fn new(Selection { rights, home, .. }: &'a Selection<'a>) -> Self {
        let services = home.as_ref().map(|(project, one)| ServiceRights::new(rights.table, project, one));
        Self { rights, services }
    }

    /// Whether the caller can read `member`, but the environment's services cannot follow its references.
    fn locks_services_out(
        &mut self,
        ctx: &Context<'_>,
        member: &Member<'_>,
        outline: &Outline,
    ) -> Result<bool, Error> {
        let Some(services) = &mut self.services else { return Ok(false) };
        Ok(services.has_services()
            && member.may_read_values(self.rights.caller)
            && !services.may_use(ctx, &member.path(), &outline.targets)?)
    }

    /// A caller who may not read the values learns which keys the environment's services get, and nothing about where
    /// those come from.
    fn describe(&mut self, ctx: &Context<'_>, member: &Member<'_>) -> Result<Outline, Error> {
        let Rights { caller, table } = *self.rights;
        let mut outline = member.outline(ctx, self.rights)?;
        if member.may_read_values(caller) {
            return Ok(outline);
        }

        if outline.problem.is_some()
            && let Some(services) = &mut self.services
        {
            let whole = member.outline(ctx, &Rights { caller: &Acl::root().into(), table })?;
            let mut may_show =
                whole.problem.is_none() && services.may_use(ctx, &member.path(), &whole.targets)?;
            for target in &whole.targets {
                let target = Member::named(ctx, &Location::find(table, &target.path)?, SECRET_ITSELF)?;
                may_show &= !target.are_keys_denied(caller);
            }
            if may_show {
                outline = whole;
            }
        }

        for found in &mut outline.guarded {
            found.placeholder.clear();
            if found.owner != member.path() {
                (found.owner, found.owner_key, found.use_path) = Default::default();
            }
        }
        let origins = KeyOrigins { empty: outline.origins.empty, ..KeyOrigins::default() };
        Ok(Outline { origins, problem: outline.problem.map(|_| Message::new(UNRESOLVED)), ..outline })
    }
}
