//! Access reviews and offboarding: joins the rules about callers with those about secrets, which do not know each other.

use conclave_access::mfa;
use conclave_access::policy::api::{self, Form};
use conclave_access::policy::{Acl, Caller};
use conclave_access::review::offboard::{Person, Step};
use conclave_access::review::{Review, ReviewRequest, dry_run, reach, tokens, who};
use conclave_access::token::Identified;
use conclave_access::token_api::TokenRequest;
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Plan, Reply, fields};
use conclave_kv::Location;
use conclave_kv::search::Scope;
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::super::route::Action;
use super::{Decision, probes};
use crate::registry::{ENGINES, METHODS};

const ONLY_LISTED: &str = "Only secrets that you may list are named";

impl Decision<'_> {
    pub(super) fn review(
        &self,
        ctx: &mut Context<'_>,
        request: ReviewRequest,
        caller: &Identified,
        table: &MountTable,
        body: &Map<String, Value>,
    ) -> Result<Plan, Error> {
        let review = Review { acl: caller.identity.acl(), mounts: table, methods: METHODS };
        let captured = self.route.capture(&self.call.path).unwrap_or_default();
        let rights = self.caller(ctx, caller, table)?;
        match request {
            ReviewRequest::Who => {
                let mut reply = who::answer(ctx, review, &probes::of(ctx, captured, table, rights)?, body)?;
                reply.warnings.extend(no_secret_warning(ctx, table, rights, captured)?);
                Ok(reply.into())
            }
            ReviewRequest::Of => access_of(ctx, (review, rights), captured, body).map(Plan::from),
            ReviewRequest::DryRun => {
                let mut reply =
                    dry_run::answer(ctx, review, captured, body, &|rule| ENGINES.rule_warnings(table, rule))?;
                self.lint(ctx, (caller, table), api::written(Form::Policies, body), &mut reply)?;
                Ok(reply.into())
            }
            ReviewRequest::SearchTokens => tokens::list(ctx, review, body).map(Plan::from),
            ReviewRequest::RevokeTokens => {
                self.refuse_unknown_fields(body)?;
                tokens::plan_revoke(ctx, review, body)
            }
            ReviewRequest::Offboard => {
                self.refuse_unknown_fields(body)?;
                offboard(
                    ctx,
                    Review { mounts: &with_trashed_logins(table), ..review },
                    (caller, rights),
                    captured,
                    body,
                )
            }
        }
    }

    /// A warning would come too late: without its `dry_run` or its `mount`, a request ends more than was meant.
    fn refuse_unknown_fields(&self, body: &Map<String, Value>) -> Result<(), Error> {
        if self.call.query.names().next().is_some() {
            return Err(Error::invalid("this request takes its fields in the body, not in the query"));
        }
        let Some(known) = self.route.known_fields() else { return Ok(()) };
        match body.keys().find(|name| !known.has(name)) {
            None => Ok(()),
            Some(name) => {
                let known = known.names().collect::<Vec<_>>().join(", ");
                Err(Error::invalid(format!("unknown field {name:?}: the fields are {known}")))
            }
        }
    }

    /// If the request deletes a user or a role: how many of its tokens stay valid.
    pub(super) fn survivors_warning(
        &self,
        ctx: &Context<'_>,
        table: &MountTable,
    ) -> Result<Option<String>, Error> {
        let path = self.call.path.trim_end_matches('/');
        let deleted = match (self.route.action, self.call.operation) {
            (Action::Token(TokenRequest::RoleDelete), _) => self.route.capture(path).map(|name| (None, name)),
            (Action::Auth, Operation::Delete) => table.resolve(path).and_then(|(mount, rest)| {
                let name = rest.strip_prefix(METHODS.of(mount)?.subject_folder())?.strip_prefix('/')?;
                (!name.contains('/')).then_some((Some(mount), name))
            }),
            _ => None,
        };
        deleted.map_or(Ok(None), |(mount, name)| tokens::survivors_warning(ctx, mount, name))
    }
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

fn access_of(
    ctx: &Context<'_>,
    (review, caller): (Review<'_>, &Caller),
    name: &str,
    request: &Map<String, Value>,
) -> Result<Reply, Error> {
    let reach = reach::of(ctx, review, name)?;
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

fn offboard(
    ctx: &mut Context<'_>,
    review: Review<'_>,
    (caller, rights): (&Identified, &Caller),
    name: &str,
    request: &Map<String, Value>,
) -> Result<Plan, Error> {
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
