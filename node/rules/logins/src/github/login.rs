//! A login with a GitHub token.

use conclave_access::identity;
use conclave_access::login::AcceptedLogin;
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::fields::body_warnings;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};
use conclave_schema::{Payload, Request, lenient};
use zeroize::Zeroizing;

use super::api::{Account, Api, Team};
use super::config::Config;
use crate::mapping::{self, Member};
use crate::outcome::{LoginOutcome, check_client_address};
use crate::platform::TEXT_BYTES_MAX;

const USER_ID: &str = "user_id";

#[derive(Request)]
pub struct GithubLogin {
    /// A personal access token with the scope `read:org`.
    #[api(required, with = lenient::jwt)]
    token: Option<Zeroizing<String>>,
}

pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, GithubLogin>,
) -> Result<PlanOutcome, Error> {
    LoginOutcome::from_result(authenticate(ctx, mount, request, payload))?.complete(ctx, mount, request)
}

/// Asks GitHub for the token's user and teams, and plans the login.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, GithubLogin>,
) -> Result<AcceptedLogin, Halt> {
    let (config, unchanged) = mapping::load_config::<Config>(ctx, mount.uuid())?;
    check_client_address(&config.params, request)?;

    let token = payload.parse()?.token.unwrap_or_default();
    let mut member = fetch_member(&config, &token, request.responses())?;
    refuse_namesake(ctx, mount, &member)?;

    member.warnings.extend(body_warnings(payload.json(), &[GithubLogin::FIELDS]));
    let mut login = config.rules().accept(ctx, mount, request, "login", member, &token)?;
    login.txn.preconditions.push(unchanged);
    Ok(login)
}

/// Refuses a login if the alias with this name belongs to another GitHub account. At GitHub, anybody can take
/// a name that was given up.
fn refuse_namesake(ctx: &Context<'_>, mount: &Mount, member: &Member) -> Result<(), Error> {
    let mut entity = identity::entity_by_alias(ctx, mount.accessor(), &member.alias)?;
    let alias = entity.as_mut().and_then(|entity| entity.value.alias_mut(mount.accessor(), &member.alias));
    let earlier_user_id = alias.and_then(|alias| alias.metadata.get(USER_ID));
    if earlier_user_id.is_some_and(|id| *id != member.alias_meta[USER_ID]) {
        return Err(Error::invalid(
            "another GitHub account has logged in with this name before: ask an operator to delete its alias, and its \
             entry in map/users",
        ));
    }
    Ok(())
}

/// Asks GitHub for the token's user, who must be a member of the organization. The groups are the user's
/// teams in that organization, each by its name and by its slug.
pub fn fetch_member(config: &Config, token: &str, responses: &ExternalResponses) -> Result<Member, Halt> {
    if !(1..=TEXT_BYTES_MAX).contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid("the GitHub token is missing or malformed").into());
    }

    let api = Api { base_url: &config.base_url, token, responses };
    let user: Account = api.get("user")?;
    let is_ours = |organization: &Account| organization.id == config.organization_id;
    let organization = api.list::<Account>("user/orgs")?.into_iter().find(is_ours);
    let organization = organization.ok_or_else(|| not_a_member(token))?;
    let teams = api.list::<Team>("user/teams")?.into_iter().filter(|team| is_ours(&team.organization));

    let mut warnings = Vec::new();
    if !organization.login.eq_ignore_ascii_case(&config.organization) {
        warnings.push(format!(
            "the organization is now called {:?}: write the new name to config",
            organization.login
        ));
    }

    Ok(Member {
        alias: user.login.clone(),
        alias_meta: [(USER_ID.to_owned(), user.id.to_string())].into(),
        username: user.login,
        groups: teams.flat_map(|team| [team.name, team.slug]).collect(),
        meta: [("org".to_owned(), organization.login)].into(),
        warnings,
        ..Member::default()
    })
}

/// Returns the error for the case that GitHub does not list the mount's organization among those of the token's user.
fn not_a_member(token: &str) -> Error {
    if token.starts_with("github_pat_") {
        return Error::invalid(
            "GitHub shows no organizations to a fine-grained token: use a classic one with the scope read:org",
        );
    }
    Error::invalid(
        "user is not part of required org, or the token does not show it: it needs the scope read:org, and \
         must be authorized for the organization's single sign-on",
    )
}
