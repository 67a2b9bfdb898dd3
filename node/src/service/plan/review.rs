//! Access reviews and offboarding: joins the rules about callers with those about secrets, which do not know each other.

use conclave_access::mfa;
use conclave_access::policy::api::{self, Form};
use conclave_access::policy::{Acl, Caller};
use conclave_access::review::offboard::{Person, Step};
use conclave_access::review::{Review, dry_run, reach, tokens, who};
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, fields};
use conclave_kv::Location;
use conclave_kv::search::Scope;
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::{Permitted, probes};
use crate::registry::{ENGINES, METHODS};

const ONLY_LISTED: &str = "Only secrets that you may list are named";

pub fn who_reaches(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply, Error> {
    let (rights, &Permitted { mounts, captured, fields, .. }) = (request.rights(ctx)?, request);
    let mut reply = who::answer(ctx, review(request), &probes::of(ctx, captured, mounts, rights)?, fields)?;
    reply.warnings.extend(no_secret_warning(ctx, mounts, rights, captured)?);
    Ok(reply)
}

pub fn try_policy(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut reply =
        dry_run::answer(ctx, review(request), captured, fields, &|rule| ENGINES.rule_warnings(mounts, rule))?;
    request.lint(ctx, api::written(Form::Policies, fields), &mut reply)?;
    Ok(reply)
}

pub fn search_tokens(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply, Error> {
    tokens::list(ctx, review(request), request.fields)
}

pub fn revoke_tokens(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    refuse_unknown_fields(request)?;
    tokens::plan_revoke(ctx, review(request), request.fields)
}

fn review<'a>(request: &Permitted<'a>) -> Review<'a> {
    Review { acl: request.caller.identity.acl(), mounts: request.mounts, methods: METHODS }
}

/// A warning would come too late: without its `dry_run` or its `mount`, a request ends more than was meant.
fn refuse_unknown_fields(request: &Permitted<'_>) -> Result<(), Error> {
    if request.call.query.names().next().is_some() {
        return Err(Error::invalid("this request takes its fields in the body, not in the query"));
    }
    let known = request.decision.route.body.fields();
    let Some(name) = request.fields.keys().find(|name| !known.has(name)) else { return Ok(()) };
    let known = known.names().collect::<Vec<_>>().join(", ");
    Err(Error::invalid(format!("unknown field {name:?}: the fields are {known}")))
}

/// The answer for a folder, or for a misspelled name, must not be taken for that of the secrets that were meant.
fn no_secret_warning(
    ctx: &Context<'_>,
    table: &MountTable,
    caller: &Caller,
    typed: &str,
) -> Result<Option<String>, Error> {
    let Ok(location) = Location::find(table, typed) else { return Ok(None) };
    let request = Map::from_iter([("path".to_owned(), typed.into()), ("limit".to_owned(), 1.into())]);
    let listed = Scope::of(caller, table, &request)?.readable_by(ctx, &[Acl::root().into()], &request)?;
    let shown = location.shown();
    Ok(match listed["paths"][0].as_str() {
        Some(first) if first == shown => None,
        Some(first) => Some(format!(
            "{shown} is a folder, and rules for what is in it are left out: ask for a secret, such as {first}"
        )),
        None if location.path.is_some_and(|path| path.as_str().starts_with("data/")) => {
            Some(format!("There is no secret {shown} that you may list: write its path without data/"))
        }
        None => Some(format!("There is no secret {shown} that you may list")),
    })
}

fn add_page(data: &mut Value, name: &str, mut page: Value) {
    (data[name], data["total"], data["next"]) =
        (page["paths"].take(), page["total"].take(), page["next"].take());
}

pub fn access_of(ctx: &mut Context<'_>, permitted: &Permitted<'_>) -> Result<Reply, Error> {
    let (review, caller, request) = (review(permitted), permitted.rights(ctx)?, permitted.fields);
    let reach = reach::of(ctx, review, permitted.captured)?;
    let mut data = json!({ "principals": reach.rows });
    let mut warnings = Vec::from_iter(reach.warning);
    if fields::boolean(request, "secrets")?.unwrap_or_default() {
        let scope = Scope::of(caller, review.mounts, request)?;
        add_page(&mut data, "secrets", scope.readable_by(ctx, &reach.callers, request)?);
        warnings.extend((!review.acl.is_root()).then(|| ONLY_LISTED.to_owned()));
    }
    Ok(Reply { warnings, ..Reply::json(&data) })
}

/// The table as if the login methods in the trash were mounted: a restore must not let a person in again who has left.
fn with_trashed_logins(table: &MountTable) -> MountTable {
    let mut all = table.clone();
    for mount in
        table.trashed.iter().map(|trashed| table.mount_of(trashed.record.clone())).filter(Mount::is_auth)
    {
        let key = match all.mounts.contains_key(mount.path()) {
            true => format!("{}{}", mount.path(), mount.uuid()),
            false => mount.path().to_owned(),
        };
        all.mounts.insert(key, mount);
    }
    all
}

pub fn offboard(ctx: &mut Context<'_>, permitted: &Permitted<'_>) -> Result<Plan, Error> {
    refuse_unknown_fields(permitted)?;
    let &Permitted { caller, captured: name, fields: request, .. } = permitted;
    let (rights, mounts) = (permitted.rights(ctx)?, with_trashed_logins(permitted.mounts));
    let review = Review { mounts: &mounts, ..review(permitted) };
    let is_dry_run = fields::boolean(request, "dry_run")?.unwrap_or_default();
    // A request with a wrong `limit` or `after` must fail before its first step.
    SortedPage::of(request)?;
    let person = Person::find(ctx, review, name, fields::text(request, "mount")?.as_deref())?;
    if person.is_caller(&caller.entry.entity_id, &caller.hash()) {
        return Err(Error::invalid(
            "your own token belongs to this person, and would end after the first step: ask somebody else",
        ));
    }
    let (txn, mut data) = match is_dry_run {
        true => (Txn::default(), person.to_json()),
        false => match person.plan(ctx, mfa::forget_entity)? {
            Step::Unfinished(plan) => return Ok(*plan),
            Step::Last { mut txn, summary } => {
                for mount in review.mounts.iter() {
                    let Ok(engine) = ENGINES.of(mount) else { continue };
                    for entity_id in person.entity_ids() {
                        engine.offboard(ctx, &mut txn, mount, entity_id)?;
                    }
                }
                (txn, summary)
            }
        },
    };
    let everywhere = Scope::of(rights, review.mounts, &Map::new())?;
    add_page(&mut data, "could_read", everywhere.readable_by(ctx, &person.into_callers(ctx)?, request)?);
    if is_dry_run {
        data["moved"] = json!(everywhere.moved(ctx)?);
    }
    data["dry_run"] = is_dry_run.into();
    let warnings = Vec::from_iter((!review.acl.is_root()).then(|| ONLY_LISTED.to_owned()));
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::json(&data) } })
}
