//! `sys/narrow-tokens`: members make, list and revoke tokens for one environment.
//!
//! Such a token has one generated policy, which is written with the first token that needs it, and then follows its
//! project. The routes need no policy rule of their own, so the policies of existing projects stay as they are.
//!
//! A token loses a right at the moment at which its maker does (`access/token/narrow.rs`). It is also revoked then, so
//! that it does not work again if the maker comes back, or if another project takes the name.

use std::collections::HashMap;

use conclave_access::identity::Resolver;
use conclave_access::policy::terms::Terms;
use conclave_access::policy::{Acl, Right, Subject, store};
use conclave_access::review::PolicySet;
use conclave_access::review::preview::Preview;
use conclave_access::token::narrow::{self, Narrow, Order};
use conclave_access::token::{self, StoredToken, TokenEntry};
use conclave_api::teams::{ENVIRONMENT_PATH, EnvironmentQuery};
use conclave_api::token::{
    NARROW_TOKENS_PATH, NarrowRevokeRequest, NarrowToken, NarrowTokenRequest, NarrowTokens, TokenAccess,
};
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, ErrorCode, Message, Operation, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_schema::payload::Payload;
use conclave_system::gate::writes_any;
use conclave_system::undo::on_view;

use super::policies;
use super::record::{Environment, Project};
use crate::actor::Actor;
use crate::draft::append_planned;

const HOUR_S: u64 = 3_600;
const TTL_S: u64 = 8 * HOUR_S;
const TTL_S_MAX: u64 = 30 * 24 * HOUR_S;
/// Maximum number of tokens that one change revokes. The others have lost their rights all the same.
const REVOKED_MAX: usize = 2_048;

pub fn create(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, NarrowTokenRequest>,
) -> Result<Plan, Error> {
    let asked = payload.parse()?;
    let access = asked.access.known().ok_or_else(|| Error::invalid("access must be names or read"))?;
    let ttl_s = asked.ttl.get()?.unwrap_or(TTL_S);
    if !(1..=TTL_S_MAX).contains(&ttl_s) {
        return Err(Error::invalid("a narrow token lasts between 1s and 30 days: give a time such as 8h"));
    }
    if [NARROW_TOKENS_PATH, "auth/token/create"].iter().any(|path| actor.acl().denies(path, Operation::Write))
    {
        return Err(refusal("a policy denies you the creation of tokens"));
    }

    // The refusal does not tell strangers whether the project exists.
    let found = Project::find(ctx, &asked.project)?.filter(|found| is_member(actor.acl(), &found.value));
    let found = found.ok_or_else(|| {
        refusal("there is no such project, or you have no role in it. 'conclave project list' shows yours")
    })?;
    let project = found.value;
    let mut txn = Txn::default();
    txn.require(Project::key(ctx.barrier, project.fixed_name()), found.revision);
    project.require_mount(actor.mounts)?;

    let environment = project.environment(&asked.environment)?;
    let narrow = Narrow {
        project_id: project.id.clone(),
        project: project.fixed_name().to_owned(),
        environment: environment.fixed_name().to_owned(),
        access,
        maker_policies: actor.caller.entry.policies.clone(),
        login_accessor: None,
    };
    let entity_id = if actor.caller.entry.is_root() { "" } else { &actor.caller.entry.entity_id };
    let is_within_rights = may_make(actor.acl(), &project, environment, access)
        && Makers::new(ctx).could_make(ctx, entity_id, &narrow)?;
    if !is_within_rights {
        let folder = project.folder(&environment.name);
        return Err(refusal(&match access {
            TokenAccess::Names => format!("you may not see the names in {folder}"),
            TokenAccess::Read => format!(
                "your role does not read the values of {folder}, and temporary access cannot be passed on. To make a \
                 token for the names of its keys, use -access=names"
            ),
        }));
    }

    let policy = plan_policy(ctx, &mut txn, &project, environment, access)?;
    let default_name = format!("{}-{}-{}", project.name, environment.name, access.name());
    let has_name = asked.display_name.chars().any(|sign| sign.is_ascii_alphanumeric());
    let name = if has_name { asked.display_name.trim() } else { default_name.as_str() };
    narrow::plan_create(ctx, txn, actor.caller, Order { narrow, policy, name, ttl_ms: ttl_s * 1_000 })
}

/// Writes the policy of an environment's tokens, unless it is up to date. Returns its name.
fn plan_policy(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    environment: &Environment,
    access: TokenAccess,
) -> Result<String, Error> {
    let name = project.token_policy(&environment.name, access);
    let text = policies::of_token(project, environment, access);
    let present = store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)?;

    // A token that names a missing policy was made while an earlier environment of this name was being removed.
    if present.is_none() {
        revoke_holders(ctx, txn, &name)?;
    }
    if present.as_ref() != Some(&text) {
        append_planned(ctx, txn, |ctx| Ok(store::plan_write(ctx, &name, &text, &Terms::default())?.1))?;
    }
    Ok(name)
}

/// Rewrites the policies of a project's tokens after a change of the project. The tokens of an environment that goes
/// are revoked. `after` is `None` if the whole project goes.
pub(super) fn follow_project(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: &Project,
    after: Option<&Project>,
) -> Result<(), Error> {
    for earlier in &before.environments {
        let kept = after.and_then(|after| Some((after, after.fixed_environment(earlier.fixed_name())?)));
        for &access in TokenAccess::ALL {
            let name = before.token_policy(&earlier.name, access);
            if store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)?.is_none() {
                continue;
            }

            if let Some((project, environment)) = kept {
                plan_policy(ctx, txn, project, environment, access)?;
            } else {
                revoke_holders(ctx, txn, &name)?;
                append_planned(ctx, txn, |ctx| store::plan_delete(ctx, &name))?;
            }
        }
    }
    Ok(())
}

/// Revokes the tokens that their makers could not make again, if `txn` changes roles or projects. The state before
/// `txn` counts too, because a login can take a role away without passing here.
pub fn follow_makers(ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
    if !writes_any(txn, &[Kind::GroupMember, Kind::Group, Kind::Project]) {
        return Ok(());
    }
    let tokens = narrow::all(ctx)?;
    if tokens.is_empty() {
        return Ok(());
    }

    let preview = Preview::new(ctx.view, &txn.writes, None);
    let (kept, mut ended) = split_by_maker(ctx, tokens)?;
    ended.extend(split_by_maker(&on_view(ctx, &preview), kept)?.1);

    // The change may have revoked some of them itself.
    let is_stored = |token: &StoredToken| {
        let key = token::token_key(ctx.barrier, &token.hash);
        txn.writes.iter().all(|write| write.key != key)
    };
    ended.truncate(REVOKED_MAX);
    ended.retain(is_stored);
    revoke_all(ctx, txn, &ended)
}

/// Splits tokens into those that their makers could make again, and the others.
fn split_by_maker(
    ctx: &Context<'_>,
    tokens: Vec<StoredToken>,
) -> Result<(Vec<StoredToken>, Vec<StoredToken>), Error> {
    let mut makers = Makers::new(ctx);
    let mut kept = Vec::new();
    let mut ended = Vec::new();
    for token in tokens {
        let Some(narrow) = &token.entry.limits.narrow else { continue };
        if makers.could_make(ctx, &token.entry.entity_id, narrow)? {
            kept.push(token);
        } else {
            ended.push(token);
        }
    }
    Ok((kept, ended))
}

fn revoke_holders(ctx: &mut Context<'_>, txn: &mut Txn, policy: &str) -> Result<(), Error> {
    let mut tokens = narrow::all(ctx)?;
    tokens.retain(|token| token.entry.policies == [policy]);
    tokens.truncate(REVOKED_MAX);
    revoke_all(ctx, txn, &tokens)
}

fn revoke_all(ctx: &mut Context<'_>, txn: &mut Txn, tokens: &[StoredToken]) -> Result<(), Error> {
    if tokens.is_empty() {
        return Ok(());
    }
    token::end_all(ctx, txn, tokens.iter().map(|token| (token.hash.as_str(), &*token.entry)))
}

/// Judges the lasting rights of makers on one view.
struct Makers<'a> {
    entities: Resolver<'a>,
    policies: PolicySet,
    known: HashMap<(String, Narrow), bool>,
}

impl<'a> Makers<'a> {
    fn new(ctx: &Context<'a>) -> Self {
        let entities = Resolver::new(ctx.view, ctx.barrier);
        Self { entities, policies: PolicySet::default(), known: HashMap::new() }
    }

    fn could_make(&mut self, ctx: &Context<'_>, entity_id: &str, narrow: &Narrow) -> Result<bool, Error> {
        let question = (entity_id.to_owned(), narrow.clone());
        if let Some(&known) = self.known.get(&question) {
            return Ok(known);
        }

        // A maker with more groups or rules than a caller may have is refused everywhere.
        let verdict = match self.judge(ctx, entity_id, narrow) {
            Err(Error::Invalid(_)) => false,
            verdict => verdict?,
        };
        self.known.insert(question, verdict);
        Ok(verdict)
    }

    fn judge(&mut self, ctx: &Context<'_>, entity_id: &str, narrow: &Narrow) -> Result<bool, Error> {
        let Some((project, environment)) = home(ctx, narrow)? else { return Ok(false) };
        let entity = if entity_id.is_empty() { None } else { self.entities.load(entity_id)? };
        let nobody = Subject::default();
        let names = Vec::from_iter(narrow.bounding_policies(entity.as_ref()));
        let acl =
            self.policies.acl(ctx, &names, entity.as_ref().map_or(&nobody, |entity| &entity.subject))?;
        Ok(may_make(&acl, &project, &environment, narrow.access))
    }
}

fn is_member(acl: &Acl, project: &Project) -> bool {
    acl.holds(&Right::new(Operation::Read, project.path()))
}

fn may_make(acl: &Acl, project: &Project, environment: &Environment, access: TokenAccess) -> bool {
    let endpoint = match access {
        TokenAccess::Names => "subkeys",
        TokenAccess::Read => "data",
    };
    // The made-up name `-` stands for any secret in the folder.
    let any_secret = format!("{}{endpoint}/{}/-", project.mount, project.folder(&environment.name));
    is_member(acl, project) && acl.could(&Right::new(Operation::Read, any_secret))
}

/// Returns the project and the environment of a token, unless one of them is gone.
fn home(ctx: &Context<'_>, narrow: &Narrow) -> Result<Option<(Project, Environment)>, Error> {
    let found = Project::find_fixed(ctx, &narrow.project)?.map(|found| found.value);
    let Some(project) = found.filter(|project| project.id == narrow.project_id) else { return Ok(None) };
    let environment = project.fixed_environment(&narrow.environment).cloned();
    Ok(environment.map(|environment| (project, environment)))
}

pub fn list(ctx: &Context<'_>, actor: &Actor<'_>) -> Result<Reply<NarrowTokens>, Error> {
    let mut own = narrow::made_by(ctx, actor.caller)?;
    own.sort_by_key(|token| token.entry.created_ms);

    let mut tokens = Vec::new();
    for StoredToken { entry, expires_at_ms, .. } in own {
        let Some(narrow) = &entry.limits.narrow else { continue };
        let Some((project, environment)) = home(ctx, narrow)? else { continue };
        tokens.push(NarrowToken {
            accessor: entry.accessor.clone(),
            display_name: entry.display_name.clone(),
            project: project.name,
            environment: environment.name,
            access: narrow.access.into(),
            issue_time: time_text(entry.created_ms),
            expire_time: time_text(expires_at_ms),
        });
    }
    Ok(Reply::of(&NarrowTokens { tokens }))
}

/// Revokes one of the caller's narrow tokens. An unknown token is an error, so that nobody who has mistyped it
/// believes that the token has ended.
pub fn revoke(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, NarrowRevokeRequest>,
) -> Result<Plan, Error> {
    let asked = payload.parse()?;
    let accessor = match asked.token {
        Some(text) => token::public_id(ctx.view, ctx.barrier, &text)?,
        None => asked.accessor.unwrap_or_default(),
    };
    let own = narrow::made_by(ctx, actor.caller)?.into_iter().find(|token| token.entry.accessor == accessor);
    let token = own.ok_or_else(|| {
        refusal("that is none of your narrow tokens. 'conclave token list -mine' shows them")
    })?;
    Ok(Plan { txn: token::plan_revoke(ctx, &token)?, reply: Reply::no_content() })
}

/// Refuses a narrow token at a route that needs no policy. Most of these routes act for the caller's entity, which is
/// the maker's.
pub fn admit(caller: &TokenEntry, route_pattern: &str) -> Result<(), Error> {
    let is_open = route_pattern == ENVIRONMENT_PATH
        || ["sys/internal/", "sys/key-files/"].iter().any(|prefix| route_pattern.starts_with(prefix));
    if caller.limits.narrow.is_some() && !is_open {
        return Err(refusal("a narrow token only reads its environment. Log in as yourself for this"));
    }
    Ok(())
}

/// Adds the project and the environment of a narrow token to its request for an environment, and refuses a request for
/// another one.
pub fn complete_query(
    ctx: &Context<'_>,
    caller: &TokenEntry,
    query: &mut EnvironmentQuery,
) -> Result<(), Error> {
    let Some(narrow) = &caller.limits.narrow else { return Ok(()) };
    let (project, environment) =
        home(ctx, narrow)?.ok_or_else(|| refusal("the environment of this token was removed"))?;

    let is_own_project = |name: &str| project.names().any(|own| own == name);
    let is_own_environment = |name: &str| project.environment(name).is_ok_and(|found| *found == environment);
    let names_other = (!query.project.is_empty() && !is_own_project(&query.project))
        || (!query.environment.is_empty() && !is_own_environment(&query.environment));
    if names_other {
        let [project, environment] = [&project.name, &environment.name];
        return Err(refusal(&format!(
            "this token is only for {project}/{environment}: use -project={project} -env={environment}"
        )));
    }

    // The secrets that a project file names still count if the file has a former name of the project.
    let is_of_file = is_own_project(&query.default_project);
    query.project = if is_of_file { query.default_project.clone() } else { project.name.clone() };
    query.environment = environment.name;
    Ok(())
}

fn refusal(reason: &str) -> Error {
    Error::Refused(Message::coded(ErrorCode::NotAllowed, format!("permission denied: {reason}")))
}
