//! `conclave token`: creates, lists, looks up, renews and revokes tokens.

mod narrow;
mod search;

use clap::{Args, Subcommand};
use conclave_api::policy::{AccessorCapabilitiesRequest, CapabilitiesRequest, TokenCapabilitiesRequest};
use conclave_api::system::LeaseRevokeRequest;
use conclave_api::token::{
    ByAccessorRequest, ByTokenRequest, Envelope, TokenCreateRequest, TokenRenewRequest,
};
use conclave_client::{Answer, Client, ErrorCode, Request};
use conclave_schema::{Deferred, OneOf, Response as _};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::object;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use self::narrow::NarrowScope;
use self::search::Selection;
use super::{logical, trimmed};
use crate::command::common::change;
use crate::command::common::lock_out::Guard;
use crate::input;
use crate::output::{Report, table, value};

/// The warning with which both Vault and Conclave answer the revocation of an unknown accessor.
const NO_SUCH_ACCESSOR: &str = "No token found with this accessor";
const NOT_OWN: &str = "You may revoke only your own narrow tokens, which 'conclave token list -mine' shows.";

#[derive(Subcommand)]
pub enum Token {
    /// Create a token
    ///
    /// With -project, -env and -access, every member of a project can create a narrow token for a coding agent or a
    /// container. It reaches one environment within your own rights, and cannot write, be renewed or create tokens. It
    /// lasts 8 hours, or up to 30 days with -ttl. It outlasts your logout, and ends with your role.
    Create(Create),
    /// List all tokens, or those of a user, a role or an entity (needs sudo), or else your own narrow tokens
    List(List),
    /// Show the properties of a token, by default the current one
    Lookup(TokenRef),
    /// Renew a token, by default the current one
    Renew(Renew),
    /// Revoke a token, or all of a user, a role or an entity, with all child tokens
    ///
    /// If no token matches -user, -role or -entity, the exit code is 0, so a cleanup can run twice. It is 2
    /// only for a name that seems mistyped, because nothing has or had it. Everybody may revoke their own narrow tokens.
    Revoke(Revoke),
    /// Show the capabilities of a token at a path, by default of the current one
    Capabilities(Capabilities),
}

#[derive(Args)]
pub struct Create {
    /// Policy to attach; can be repeated [default: the policies of the current token, unless that is a root token]
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Lifetime of the token; renewing extends it
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Maximum lifetime, which renewing cannot extend
    #[arg(long, value_name = "DURATION")]
    explicit_max_ttl: Option<String>,
    /// Renewal period; the token never expires while renewed within it
    #[arg(long, value_name = "DURATION")]
    period: Option<String>,
    /// Whether the token can be renewed
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    renewable: Option<bool>,
    /// Create the token without a parent, so that it is not revoked with the current token
    #[arg(long)]
    orphan: bool,
    /// Do not attach the policy "default"
    #[arg(long)]
    no_default_policy: bool,
    /// Maximum number of uses; each use counts as a write, so that the limit is exact at all nodes
    #[arg(long, value_name = "NUMBER")]
    use_limit: Option<u64>,
    /// Name of the token in audit logs and lookups
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// Metadata to attach; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    metadata: Vec<String>,
    /// ID of the token, which is its value, instead of a random one
    #[arg(long, value_name = "TOKEN")]
    id: Option<String>,
    /// Type of the token: service (stored in the cluster) or batch (self-contained, not stored)
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Token role to create the token with
    #[arg(long, value_name = "NAME", conflicts_with = "orphan")]
    role: Option<String>,
    /// Alias, at the token mount, of the entity to associate the token with; the role must allow it
    #[arg(long, value_name = "NAME", requires = "role")]
    entity_alias: Option<String>,
    #[command(flatten)]
    narrow: NarrowScope,
}

#[derive(Args)]
pub struct List {
    #[command(flatten)]
    selection: Selection,
    /// Only the narrow tokens that you have made
    #[arg(long, conflicts_with_all = ["user", "role", "entity", "mount"])]
    mine: bool,
}

#[derive(Args)]
pub struct TokenRef {
    /// The token, or its accessor
    token: Option<String>,
    /// TOKEN is an accessor
    #[arg(long)]
    accessor: bool,
}

#[derive(Args)]
pub struct Renew {
    #[command(flatten)]
    which: TokenRef,
    /// Requested lifetime from now on
    #[arg(long, short, value_name = "DURATION")]
    increment: Option<String>,
    /// Fail if the token gets less than the requested lifetime (exit code 1)
    #[arg(long)]
    fail_if_not_fulfilled: bool,
}

#[derive(Args)]
pub struct Revoke {
    #[command(flatten)]
    which: TokenRef,
    /// Revoke the current token
    #[arg(long = "self", conflicts_with = "token")]
    own: bool,
    /// Mode of the revocation: orphan keeps the child tokens; path revokes all tokens of logins below a path,
    /// such as auth/userpass, that is given instead of a token
    #[arg(long, value_name = "MODE", value_parser = ["orphan", "path"])]
    mode: Option<String>,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    guard: Guard,
}

#[derive(Args)]
pub struct Capabilities {
    /// The path, or the token and the path
    #[arg(value_name = "[TOKEN] PATH", num_args = 1..=2)]
    words: Vec<String>,
    /// TOKEN is an accessor
    #[arg(long)]
    accessor: bool,
}

pub async fn run(token: Token, client: &Client) -> Result<Report, Failure> {
    match token {
        Token::Create(create) => {
            let answer = client.send(change::strict(create.request()?)).await?;
            Ok(logical::report(&answer))
        }
        Token::Lookup(which) => {
            let answer = client.send(which.request("lookup", Map::new())?).await?;
            Ok(Report::answer(&answer, table::map(object(answer.data()))))
        }
        Token::Renew(Renew { which, increment, fail_if_not_fulfilled }) => {
            let wanted_s = increment.as_deref().and_then(|text| conclave_proto::duration::parse_s(text).ok());
            let body = TokenRenewRequest { increment: Deferred::from_flag(increment) }.to_body();
            let answer = client.send(which.request("renew", object(&body).clone())?).await?;
            if fail_if_not_fulfilled && granted_s(&answer)? < wanted_s {
                return Err(Failure::local(
                    "the token was renewed for less than the increment: log in again",
                ));
            }
            Ok(logical::report(&answer))
        }
        Token::List(List { mine: true, .. }) => narrow::list(client).await,
        Token::List(List { selection, .. }) => match search::list(&selection, client).await {
            Err(failure) if selection.is_empty() && narrow::is_forbidden(&failure) => {
                let mut report = narrow::list(client).await.map_err(|_| failure)?;
                report.warn("You may not list all tokens, so these are only your own narrow tokens");
                Ok(report)
            }
            listed => listed,
        },
        Token::Revoke(Revoke { which, own, mode, selection, guard }) if !selection.is_empty() => {
            if which.token.is_some() || which.accessor || own || mode.is_some() {
                return Err(Failure::usage(
                    "--user, --role, --entity and --mount cannot be combined with a token, --accessor, --self and --mode",
                ));
            }
            search::revoke(&selection, guard, client).await
        }
        Token::Revoke(revoke) => {
            let nothing = match (revoke.mode.as_deref(), &revoke.which.token) {
                (Some("path"), Some(path)) => format!(
                    "Nothing was revoked: there is no token of a login below {path}. The tokens of all roles of a \
                     login method share the path auth/MOUNT/login: use -role=NAME"
                ),
                _ => "Nothing was revoked: there is no such token".to_owned(),
            };

            // A member may revoke only their own narrow tokens, which have a route of their own.
            let as_own = if revoke.mode.is_none() { narrow::revocation(&revoke.which) } else { None };
            let answer = match (revoke.guard.send(client, revoke.request()?).await, as_own) {
                (Err(failure), Some(as_own)) if narrow::is_forbidden(&failure) => {
                    client.send(as_own).await.map_err(|error| match error.code() {
                        Some(ErrorCode::NotAllowed) => failure.with_hint(NOT_OWN),
                        _ => error.into(),
                    })?
                }
                (sent, _) => sent?,
            };
            if answer.warnings().contains(&NO_SUCH_ACCESSOR) {
                return Ok(change::unchanged(&answer, &nothing));
            }
            Ok(change::report(&answer, "Success! Revoked token (if it existed)", &nothing))
        }
        Token::Capabilities(capabilities) => {
            let answer = client.send(capabilities.request()?).await?;
            let names = value::cell("", &answer.data()["capabilities"]);
            let names = names.trim_matches(['[', ']']).replace(' ', ", ") + "\n";
            Ok(Report::new(names, &answer.data()["capabilities"]))
        }
    }
}

/// Returns the token's new lifetime in seconds, or `None` if the response is wrapped.
fn granted_s(answer: &Answer) -> Result<Option<i64>, Failure> {
    let Envelope { auth, .. } = Envelope::from_json(answer.body())?;
    Ok(auth.and_then(|auth| i64::try_from(auth.lease_duration).ok()))
}

impl Create {
    fn request(self) -> Result<Request, Failure> {
        if let Some(request) = self.narrow.request(self.ttl.as_deref(), self.display_name.as_deref()) {
            return Ok(request);
        }

        let path = match (&self.role, self.orphan) {
            (Some(role), _) => format!("auth/token/create/{role}"),
            (None, true) => "auth/token/create-orphan".to_owned(),
            (None, false) => "auth/token/create".to_owned(),
        };
        let request = TokenCreateRequest {
            policies: self.policies,
            no_default_policy: self.no_default_policy,
            ttl: Deferred::from_flag(self.ttl),
            explicit_max_ttl: Deferred::from_flag(self.explicit_max_ttl),
            period: Deferred::from_flag(self.period),
            renewable: self.renewable,
            num_uses: self.use_limit,
            kind: self.kind.map(OneOf::from_text),
            display_name: self.display_name,
            meta: input::pairs(&self.metadata)?,
            entity_alias: self.entity_alias,
            id: self.id.map(Zeroizing::new),
            ..Default::default()
        };
        Ok(Request::post(path, request.to_body()))
    }
}

impl TokenRef {
    /// Builds the request that looks up, renews or revokes (`verb`) the given token, or else the current token.
    fn request(self, verb: &str, mut body: Map<String, Value>) -> Result<Request, Failure> {
        let path = match (self.token, self.accessor) {
            (None, true) => return Err(Failure::usage("Must give an accessor")),
            (None, false) if verb == "lookup" => return Ok(Request::get("auth/token/lookup-self")),
            (None, false) => format!("auth/token/{verb}-self"),
            (Some(accessor), true) => {
                let named = ByAccessorRequest { accessor: Some(accessor) }.to_body();
                body.extend(object(&named).clone());
                format!("auth/token/{verb}-accessor")
            }
            (Some(token), false) => {
                let named = ByTokenRequest { token: Some(token.into()) }.to_body();
                body.extend(object(&named).clone());
                format!("auth/token/{verb}")
            }
        };
        Ok(Request::post(path, Value::Object(body)))
    }
}

impl Revoke {
    fn request(self) -> Result<Request, Failure> {
        match (self.which, self.own, self.mode.as_deref()) {
            (TokenRef { token: None, .. }, false, _) => Err(Failure::usage(
                "Must give a token, an accessor or a path, or --self, --user, --role or --entity",
            )),
            (which, _, None) => which.request("revoke", Map::new()),
            (TokenRef { token: Some(path), accessor: false }, false, Some("path")) => {
                let path = trimmed(&path);
                let body = LeaseRevokeRequest { sync: true }.to_body();
                Ok(Request::put(format!("sys/leases/revoke-prefix/{path}"), body))
            }
            (TokenRef { token: Some(token), accessor: false }, false, Some(_)) => {
                let body = ByTokenRequest { token: Some(token.into()) }.to_body();
                Ok(Request::post("auth/token/revoke-orphan", body))
            }
            _ => Err(Failure::usage(
                "--mode requires a token or a path, and cannot be combined with --accessor or --self",
            )),
        }
    }
}

impl Capabilities {
    fn request(self) -> Result<Request, Failure> {
        let about = |path| CapabilitiesRequest { path: Deferred::Text(path), ..Default::default() };
        let mut words = self.words.into_iter();
        let (path, body) = match (words.next(), words.next(), self.accessor) {
            (Some(accessor), Some(path), true) => {
                let request = AccessorCapabilitiesRequest { accessor: Some(accessor), question: about(path) };
                ("sys/capabilities-accessor", request.to_body())
            }
            (Some(token), Some(path), false) => {
                let request = TokenCapabilitiesRequest { token: Some(token.into()), question: about(path) };
                ("sys/capabilities", request.to_body())
            }
            (Some(path), None, false) => ("sys/capabilities-self", about(path).to_body()),
            _ => return Err(Failure::usage("Must give a path, after the accessor if there is one")),
        };
        Ok(Request::post(path, body))
    }
}
