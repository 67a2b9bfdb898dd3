//! Access reviews and offboarding: joins the rules about callers with those about secrets, which do not know each other.

use conclave_access::policy::api::{self, Form};
use conclave_access::policy::{Acl, Caller, Right};
use conclave_access::review::offboard::{Person, Standing};
use conclave_access::review::{Review, dry_run, tokens};
use conclave_api::review::{
    MatchingTokens, OffboardReport, OffboardRequest, PagePosition, PolicyDryRun, PolicyDryRunRequest,
    RevokeMatchingRequest, RevokedTokens, SharedSecret,
};
use conclave_kernel::sorted_page::{PageRequest, Rows, SortedPage};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, Reply, restore};
use conclave_kv::search::Scope;
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_system::credentials::Credentials;
use conclave_system::offboard;
use serde_json::{Map, Value};

use super::Permitted;
use crate::pipeline::names::rule_warnings;
use crate::registry::{ENGINES, METHODS};

pub(super) const ONLY_LISTED: &str = "Only secrets that you may list are named";
const UNFINISHED: &str = "The person is locked out, and not everything is removed yet: repeat the request.";
const BEFORE_RESTORE: &str =
    "Credentials that the last restore has removed are not listed: if you undo it, offboard again";
/// The maximum number of secrets outside KV that one answer names.
const SHARED_MAX: usize = 10_000;

pub fn try_policy(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (PolicyDryRunRequest, PageRequest)>,
) -> Result<Reply<PolicyDryRun>, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut reply =
        dry_run::answer(ctx, review(request), captured, payload, &|rule| rule_warnings(mounts, rule))?;
    request.lint(ctx, api::written(Form::Policies, fields), &mut reply)?;
    Ok(reply)
}

pub fn search_tokens(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<MatchingTokens>, Error> {
    tokens::list(ctx, review(request), request.fields)
}

pub fn revoke_tokens(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, RevokeMatchingRequest>,
) -> Result<Plan<RevokedTokens>, Error> {
    refuse_unknown_fields(request)?;
    tokens::plan_revoke(ctx, review(request), payload)
}

pub(super) fn review<'a>(request: &Permitted<'a>) -> Review<'a> {
    Review { acl: request.caller.identity.acl(), mounts: request.mounts, methods: METHODS }
}

/// Refuses a request with unknown fields or with a query. A warning would come too late: if its `dry_run` or
/// `mount` is ignored, a request ends more than was meant.
pub fn refuse_unknown_fields(request: &Permitted<'_>) -> Result<(), Error> {
    if request.call.query.names().next().is_some() {
        return Err(Error::invalid("this request takes its fields in the body, not in the query"));
    }
    let known = request.decision.route.body.fields();
    let Some(name) = request.fields.keys().find(|name| !known.has(name)) else { return Ok(()) };
    let known = known.names().collect::<Vec<_>>().join(", ");
    Err(Error::invalid(format!("unknown field {name:?}: the fields are {known}")))
}

/// A page of the secrets in KV that somebody may read.
pub(super) struct Readable {
    pub paths: Vec<String>,
    pub page: PagePosition,
}

impl Readable {
    pub fn find(
        ctx: &Context<'_>,
        scope: &Scope<'_>,
        readers: &[Caller],
        request: &Map<String, Value>,
    ) -> Result<Self, Error> {
        let Rows { rows, total, next } = scope.readable_by(ctx, readers, request)?;
        Ok(Self { paths: rows, page: PagePosition { total, next } })
    }
}

/// Returns the mount table as if the mounts in the trash were mounted. A mount that comes back must not let
/// in a person who has left, and the secrets of trashed mounts may still be in use.
fn with_trashed(table: &MountTable) -> MountTable {
    let mut all = table.clone();
    for trashed in table.trashed.iter().filter(|trashed| !trashed.is_incomplete) {
        let mount = table.mount_of(trashed.record.clone());
        if !mount.is_auth() && all.conflict(mount.path()).is_some() {
            continue;
        }
        let key = match all.mounts.contains_key(mount.path()) {
            true => format!("{}{}", mount.path(), mount.uuid()),
            false => mount.path().to_owned(),
        };
        all.mounts.insert(key, mount);
    }
    all
}

/// Plans one step of offboarding a person, or a dry run. The reply of the last step reports what they held
/// and could read.
pub fn offboard(
    ctx: &mut Context<'_>,
    permitted: &Permitted<'_>,
    payload: Payload<'_, (OffboardRequest, PageRequest)>,
) -> Result<Plan<OffboardReport>, Error> {
    refuse_unknown_fields(permitted)?;
    let &Permitted { caller, captured: name, fields: request, .. } = permitted;
    let rights = permitted.rights(ctx)?;
    let mounts = with_trashed(permitted.mounts);
    let review = Review { mounts: &mounts, ..review(permitted) };
    let (options, _) = payload.split();
    let OffboardRequest { dry_run, revoke_created, mount, to_rotate } = options.parse()?;
    if to_rotate && (!dry_run || permitted.call.headers.wrap_ttl_s.is_some()) {
        return Err(Error::invalid("to_rotate needs dry_run, and its response cannot be wrapped"));
    }
    // A request with a wrong `limit` or `after` must fail before its first step.
    SortedPage::<String>::parse(request)?;

    // The caller's own token must outlive all steps.
    let person = Person::find(ctx, review, name, mount.as_deref())?;
    if person.is_caller(&caller.entry.entity_id, &caller.hash()) {
        return Err(Error::invalid(
            "your own token belongs to this person, and would be revoked in the first step: ask somebody else",
        ));
    }
    if revoke_created && offboard::selection(&person).is_maker(&caller.entry.maker) {
        return Err(Error::invalid(
            "this person has made your own token, or the credential that you logged in with, so your \
             token would be revoked halfway: use another token, or set a new password at \
             auth/MOUNT/users/NAME/password and log in again",
        ));
    }

    let all = Credentials {
        engines: ENGINES,
        methods: METHODS,
        mounts: permitted.mounts,
        grants: conclave_teams::GRANT_TYPES,
    };
    let (txn, belongings) = match dry_run {
        true => (Txn::default(), Some(offboard::dry_run(ctx, all, &person)?)),
        false => offboard::plan(ctx, all, &person, revoke_created)?,
    };
    let Some(belongings) = belongings else {
        let reply =
            Reply { has_more_steps: true, warnings: vec![UNFINISHED.to_owned()], ..Reply::empty(202) };
        return Ok(Plan { txn, reply });
    };

    if belongings.held.total == 0 && belongings.created.total == 0 {
        check_standing(&person.standing, name, dry_run, revoke_created)?;
    }

    let mut warnings = Vec::new();
    if !review.acl.is_root() {
        warnings.push(ONLY_LISTED.to_owned());
    }
    if restore::kept_state_warning(ctx)?.is_some() {
        warnings.push(BEFORE_RESTORE.to_owned());
    }
    if dry_run && revoke_created && !request.contains_key("after") {
        warnings.extend(conclave_teams::grant::lockout_warnings(ctx, &offboard::selection(&person))?);
    }

    // Report the secrets that the person could read, and those that they are known to have.
    let entity_ids = offboard::selection(&person).holders;
    let callers = person.into_callers(ctx, &mut warnings)?;
    let everywhere = Scope::of(rights, review.mounts, &Map::new())?;
    let Readable { paths: could_read, page } = Readable::find(ctx, &everywhere, &callers, request)?;
    let could_read_other = shared_readable_by(ctx, all, review.acl, &callers, &mut warnings)?;
    let mut knows = None;
    // Only the first page has this list, since making it decrypts every secret.
    if !request.contains_key("after") {
        let by_requests = conclave_teams::request::revoke::known_secrets(ctx, &entity_ids)?;
        let known = everywhere.known_to(ctx, &entity_ids, &by_requests)?;
        knows = Some(known.into_iter().map(|(path, reason)| (path, reason.to_owned())).collect());
    }

    let moved = if dry_run { Some(everywhere.moved(ctx)?) } else { None };
    let present_paths = moved.iter().flat_map(|moved| moved.values().flatten()).chain(&could_read);
    let renamed = present_paths
        .flat_map(|path| mounts.former_paths(path).into_iter().map(move |former| (former, path.clone())));
    let renamed = Vec::from_iter(renamed);

    let report = OffboardReport {
        belongings,
        could_read,
        page,
        could_read_other,
        knows,
        moved,
        renamed: (!renamed.is_empty()).then(|| renamed.into_iter().collect()),
        // The middleware in `routes/offboard.rs` fills this in.
        to_rotate: None,
        dry_run,
        revoke_created,
    };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::of(&report) } })
}

/// Refuses to offboard a person who holds and has created nothing, if they are unknown or were offboarded
/// before. With `revoke_created` the request is accepted, because its earlier steps may have revoked
/// everything.
fn check_standing(standing: &Standing, name: &str, dry_run: bool, revoke_created: bool) -> Result<(), Error> {
    match standing {
        Standing::Unknown if dry_run || !revoke_created => {
            Err(Error::invalid(format!("there is no user, alias or entity named {name:?}")))
        }
        Standing::Offboarded if !revoke_created => {
            Err(Error::invalid(format!("{name:?} was offboarded before, and nothing is left to revoke")))
        }
        _ => Ok(()),
    }
}

/// Returns the secrets outside KV that one of `readers` may read. Names only those that `own` may read or
/// whose folder it may list, and counts the others in a warning.
pub(super) fn shared_readable_by(
    ctx: &Context<'_>,
    all: Credentials<'_>,
    own: &Acl,
    readers: &[Caller],
    warnings: &mut Vec<String>,
) -> Result<Vec<SharedSecret>, Error> {
    let mut rows = Vec::new();
    let mut left_out = 0_u64;
    all.each_shared(ctx, &mut |kind, path| {
        let read = Right::new(Operation::Read, path.clone());
        if !readers.iter().any(|reader| reader.acl().could(&read)) {
            return;
        }
        let folder = Right::new(Operation::List, path.trim_end_matches(|sign| sign != '/'));
        if rows.len() < SHARED_MAX && (own.could(&read) || own.could(&folder)) {
            rows.push(SharedSecret {
                path,
                kind: kind.name.to_owned(),
                advice: kind.advice().map(str::to_owned),
            });
        } else {
            left_out += 1;
        }
    })?;

    if left_out > 0 {
        warnings.push(format!("Further secrets outside KV could be read and are not named: {left_out}"));
    }
    Ok(rows)
}
