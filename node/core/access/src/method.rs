//! The login methods, and how a request below an auth mount reaches its method.
//!
//! ```text
//! login:  MountTable::resolve -> is_login -> login(...)            no token: the login itself is the proof
//! others: MountTable::resolve -> policy -> Permit -> handle(...)   users, roles, secret IDs
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use conclave_proto::log::Precondition;
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_logins::{approle, aws, cert, jwt, kubernetes, userpass};
use conclave_kernel::backend::{endpoint, Endpoint};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::external_call::ExternalResponses;
use conclave_kernel::effect::Halt;
use conclave_kernel::password_hash::PasswordDone;
use conclave_kernel::context::Context;
use conclave_kernel::operation::Operation;
use conclave_kernel::plan::PlanOutcome;
use conclave_kernel::query::Query;

use crate::login::AcceptedLogin;
use crate::mfa;
use crate::params::TokenParams;
use crate::token::TokenEntry;
use crate::policy::Permit;

/// A login method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    AppRole,
    Cert,
    Userpass,
    Aws,
    Jwt,
    /// Another name of `Jwt`.
    Oidc,
    Kubernetes,
}

/// A request below an auth mount.
pub struct MethodRequest<'a> {
    pub operation: Operation,
    /// Below the mount; lists may end in one slash.
    pub path: &'a str,
    /// With the mount.
    pub full_path: &'a str,
    pub query: &'a Query,
    /// Empty when there is none.
    pub body: &'a Map<String, Value>,
    /// The client's address, if it is known.
    pub from: Option<IpAddr>,
    /// The result of the work that an earlier decision of this request asked for.
    pub password: Option<&'a PasswordDone>,
    /// The results of the external requests that earlier decisions of this request asked for.
    pub responses: &'a ExternalResponses,
    /// MFA codes that were sent with a login.
    pub codes: &'a Codes,
    /// The client's certificates from the TLS handshake, its own first; `None`: there were none.
    pub certificates: Option<&'a [Bytes]>,
}

/// A method's verdict on a login. The method itself creates no token.
pub enum LoginOutcome {
    Accepted(AcceptedLogin),
    Other(PlanOutcome),
}

impl LoginOutcome {
    /// Of a login that may have to ask another server first.
    pub(crate) fn of(accepted: Result<AcceptedLogin, Halt>) -> Result<Self, Error> {
        match accepted {
            Ok(login) => Ok(Self::Accepted(login)),
            Err(Halt::Refused(error)) => Err(error),
            Err(Halt::Blocked(request)) => Ok(PlanOutcome::Blocked(request.into()).into()),
        }
    }
}

impl From<PlanOutcome> for LoginOutcome {
    fn from(outcome: PlanOutcome) -> Self {
        Self::Other(outcome)
    }
}

impl Method {
    pub const ALL: [Self; 7] =
        [Self::AppRole, Self::Cert, Self::Userpass, Self::Aws, Self::Jwt, Self::Oidc, Self::Kubernetes];

    pub fn name(self) -> &'static str {
        match self {
            Self::AppRole => "approle",
            Self::Aws => "aws",
            Self::Cert => "cert",
            Self::Userpass => "userpass",
            Self::Jwt => "jwt",
            Self::Oidc => "oidc",
            Self::Kubernetes => "kubernetes",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }

    pub fn names() -> [&'static str; 7] {
        Self::ALL.map(Self::name)
    }

    /// Whether a token's display name and metadata come from the caller's proof, so that they may
    /// differ between logins of the same user or role.
    pub fn is_told_by_proof(self, meta: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Aws | Self::Cert | Self::Jwt | Self::Oidc => true,
            // More than the role's name: metadata of the secret ID.
            Self::AppRole => meta.len() > 1,
            Self::Userpass | Self::Kubernetes => false,
        }
    }

    /// The method of a mount; `None`: it is not an auth mount.
    pub fn of(mount: &Mount) -> Option<Self> {
        if mount.is_auth() { Self::named(mount.engine_type()) } else { None }
    }

    /// The endpoints below the method's mounts.
    pub fn endpoints(self) -> &'static [Endpoint] {
        match self {
            Self::AppRole => approle::ENDPOINTS,
            Self::Aws => aws::ENDPOINTS,
            Self::Cert => cert::ENDPOINTS,
            Self::Userpass => userpass::ENDPOINTS,
            Self::Jwt | Self::Oidc => jwt::ENDPOINTS,
            Self::Kubernetes => kubernetes::ENDPOINTS,
        }
    }

    /// Whether `path` is a login, which clients call without a token.
    pub fn is_login(self, path: &str) -> bool {
        match self {
            Self::AppRole | Self::Aws | Self::Cert | Self::Kubernetes => path == "login",
            Self::Userpass => path.strip_prefix("login/").is_some_and(|name| !name.is_empty()),
            Self::Jwt | Self::Oidc => jwt::is_login(path),
        }
    }

    /// Whether logins have a role, by which rate limits can count them.
    pub fn has_roles(self) -> bool {
        self != Self::Userpass
    }

    /// The role of a login, as far as it is known before the login is decided, in the spelling of
    /// [`LoginOrigin::subject`](crate::token::LoginOrigin).
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    pub fn role_of(
        self,
        ctx: &Context<'_>,
        mount: &Mount,
        request: &MethodRequest<'_>,
    ) -> Result<Option<String>, Error> {
        let body = request.body;
        let named = |field| conclave_kernel::fields::text(body, field).ok().flatten().filter(|name| !name.is_empty());
        let name = match self {
            Self::AppRole => approle::role_of(ctx, mount, body)?,
            Self::Jwt | Self::Oidc => jwt::role_of(ctx, mount, request.path, request.query, named("role"))?,
            Self::Kubernetes => named("role"),
            Self::Aws => named("role").or_else(|| aws::role_of(ctx, mount, request)),
            Self::Cert => named("name").or_else(|| cert::role_of(ctx, mount, request)),
            Self::Userpass => None,
        };
        Ok(name.and_then(|name| subject(&name).ok()))
    }

    /// Whether a write to `path` would create a record, so that policies must allow `create`.
    ///
    /// # Errors
    /// [`Error::View`].
    pub fn creates(self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        match self {
            Self::AppRole => approle::creates(ctx, mount, path),
            Self::Aws => aws::creates(ctx, mount, path),
            Self::Cert => cert::creates(ctx, mount, path),
            Self::Userpass => userpass::creates(ctx, mount, path),
            Self::Jwt | Self::Oidc => jwt::creates(ctx, mount, path),
            Self::Kubernetes => kubernetes::creates(ctx, mount, path),
        }
    }

    /// Plans a login.
    ///
    /// # Errors
    /// [`Error`]: the login is refused, and nothing is stored.
    pub fn login(
        self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &MethodRequest<'_>,
    ) -> Result<PlanOutcome, Error> {
        let outcome = match self {
            // A user who comes back from a provider is redirected with a GET.
            Self::Jwt | Self::Oidc => jwt::login(ctx, mount, self, request),
            _ if request.operation != Operation::Write => Err(Error::Unsupported),
            Self::AppRole => approle::login(ctx, mount, request).map(LoginOutcome::Accepted),
            Self::Userpass => userpass::login(ctx, mount, request),
            Self::Aws => LoginOutcome::of(aws::login(ctx, mount, request)),
            Self::Cert => LoginOutcome::of(cert::login(ctx, mount, request)),
            Self::Kubernetes => LoginOutcome::of(kubernetes::login(ctx, mount, request)),
        }?;
        match outcome {
            LoginOutcome::Accepted(login) => {
                self.check_endpoints(request, None);
                // The only way from an accepted login to a token, so no method can skip MFA.
                mfa::complete_login(ctx, mount, request, login)
            }
            LoginOutcome::Other(outcome) => {
                self.check_endpoints(request, Some(&outcome));
                Ok(outcome)
            }
        }
    }

    /// Plans a request that is not a login.
    ///
    /// # Errors
    /// [`Error::Denied`]: the permit is for another operation. [`Error::NotFound`],
    /// [`Error::Unsupported`], [`Error::Invalid`]: as the method's rules say.
    pub fn handle(
        self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        mount: &Mount,
        request: &MethodRequest<'_>,
    ) -> Result<PlanOutcome, Error> {
        if permit.operation() != request.operation {
            return Err(Error::Denied);
        }
        let outcome = match self {
            Self::AppRole => approle::handle(ctx, mount, request).map(PlanOutcome::Ready),
            Self::Aws => PlanOutcome::of(aws::handle(ctx, mount, request)),
            Self::Cert => cert::handle(ctx, mount, request).map(PlanOutcome::Ready),
            Self::Userpass => userpass::handle(ctx, mount, request),
            Self::Jwt | Self::Oidc => jwt::handle(ctx, mount, request),
            Self::Kubernetes => PlanOutcome::of(kubernetes::handle(ctx, mount, request)),
        }?;
        self.check_endpoints(request, Some(&outcome));
        Ok(outcome)
    }

    /// In debug builds, and so in all tests: checks that each request that the method answers is
    /// listed in [`Method::endpoints`].
    fn check_endpoints(self, request: &MethodRequest<'_>, outcome: Option<&PlanOutcome>) {
        debug_assert!(
            matches!(outcome, Some(PlanOutcome::Ready(plan)) if plan.reply.status == 404)
                || endpoint::lists(self.endpoints(), request.operation, request.path),
            "{} answers a request that its endpoints do not list",
            self.name()
        );
    }
}

/// The settings for renewing the token of a login: those of its user or role, which must still be
/// the one that the token was created by.
pub struct RenewalTerms {
    pub unchanged: Precondition,
    /// The current token settings.
    pub params: TokenParams,
}

/// The settings for renewing a token; `None`: it does not come from a login.
///
/// # Errors
/// [`Error::Invalid`]: its user or role no longer exists, or has changed.
pub fn renewal_terms(ctx: &Context<'_>, entry: &TokenEntry) -> Result<Option<RenewalTerms>, Error> {
    let Some(origin) = &entry.login else { return Ok(None) };
    match origin.method {
        Method::AppRole => approle::renewal_terms(ctx, origin),
        Method::Aws => aws::renewal_terms(ctx, origin, entry),
        Method::Cert => cert::renewal_terms(ctx, origin, entry),
        Method::Userpass => userpass::renewal_terms(ctx, origin, entry),
        Method::Jwt | Method::Oidc => jwt::renewal_terms(ctx, origin),
        Method::Kubernetes => kubernetes::renewal_terms(ctx, origin),
    }
    .map(Some)
}

/// The preconditions for renewing a token with these certificates, and the settings that the
/// renewal goes by.
///
/// # Errors
/// [`Error::Invalid`]: the token cannot be renewed with them. [`Halt::Blocked`]: another server
/// must be asked first.
pub fn may_renew(
    ctx: &Context<'_>,
    entry: &TokenEntry,
    certificates: Option<&[Bytes]>,
    responses: &ExternalResponses,
) -> Result<(Vec<Precondition>, Option<TokenParams>), Halt> {
    let shown = match &entry.login {
        Some(origin) if origin.method == Method::Cert => {
            Some(cert::may_renew(ctx, origin, entry, certificates, responses)?)
        }
        _ => None,
    };
    let (unchanged, params) = renewal_terms(ctx, entry)?.map(|terms| (terms.unchanged, terms.params)).unzip();
    Ok((unchanged.into_iter().chain(shown).collect(), params))
}

/// The name of a user or role as it is stored: in lower case, and without characters that can be
/// confused with others.
///
/// # Errors
/// [`Error::NotFound`]: no user or role can have it.
pub fn subject(name: &str) -> Result<String, Error> {
    /// Longest name, in bytes.
    const NAME_BYTES_MAX: usize = 256;
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let ends_in_words = name.bytes().next().is_some_and(is_word) && name.bytes().last().is_some_and(is_word);
    let is_usable = name.bytes().all(|byte| is_word(byte) || matches!(byte, b'-' | b'.'));
    if !ends_in_words || !is_usable || name.len() > NAME_BYTES_MAX {
        return Err(Error::NotFound);
    }
    Ok(name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_of_signs_that_nobody_takes_for_others() {
        for (name, kept) in [("bob", "bob"), ("Bob.B-1_", "bob.b-1_"), ("_", "_"), ("A", "a")] {
            assert_eq!(subject(name).unwrap(), kept);
        }
        for name in ["", "-a", "a-", ".a", "a b", "a@b", "a:b", "a/b", "é", "a\u{212a}", "Ａ", "a%62"] {
            assert_eq!(subject(name), Err(Error::NotFound), "{name}");
        }
        assert!(subject(&"x".repeat(257)).is_err());
    }

    #[test]
    fn only_logins_need_no_token() {
        for (method, path) in [
            (Method::AppRole, "role/x"),
            (Method::AppRole, "login/"),
            (Method::AppRole, "login/x"),
            (Method::AppRole, ""),
            (Method::Userpass, "login"),
            (Method::Userpass, "login/"),
            (Method::Userpass, "users/login"),
            (Method::Userpass, "xlogin/bob"),
        ] {
            assert!(!method.is_login(path), "{path}");
        }
        assert!(Method::AppRole.is_login("login") && Method::Userpass.is_login("login/bob"));
    }
}
