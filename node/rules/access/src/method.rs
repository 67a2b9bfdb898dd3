//! The contract of login methods, and how a request below an auth mount reaches its method.
//!
//! ```text
//! login:  MountTable::resolve -> is_login -> login(...)            no token: the login itself is the proof
//! others: MountTable::resolve -> policy -> Permit -> handle(...)   users, roles, secret IDs
//! ```
//!
//! A login, such as `POST auth/userpass/login/ann`, takes these steps:
//!
//! 1. The method loads the user or role. If it needs a password hash or another server's answer, it returns
//!    an effect, and is asked again with the result.
//! 2. The method accepts, and names the token's origin: the mount and the name that logged in. `login.rs`
//!    prepares the token, and `identity/login.rs` finds or creates the entity.
//! 3. `mfa/enforce.rs` issues the token, or asks for a second factor.
//! 4. One transaction writes the token and its lease, and counts the use of a secret ID or resets a user's
//!    failed attempts. With a batch token, only these counts are written.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_kernel::backend::{Endpoint, RecordType, endpoint};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};
use conclave_proto::log::{Precondition, Txn};
use serde_json::{Map, Value};

use crate::params::TokenParams;
use crate::policy::Permit;
use crate::token::{LoginOrigin, Method, TokenEntry};

/// A login method. Its open endpoints are its logins. Their handlers get a token only from [`crate::mfa::complete_login`], so no
/// method can skip MFA.
pub trait LoginMethod: Sync {
    fn kind(&self) -> Method;

    fn endpoints(&self) -> &'static [Endpoint];

    /// Returns one row for each kind of the method's records that a backup contains.
    fn record_types(&self) -> &'static [RecordType];

    /// Returns the types of credentials that the method issues for logging in. The tokens of its logins are
    /// not among them.
    fn credential_types(&self) -> &'static [CredentialType];

    /// The folder below the mount that has its users or roles.
    fn subject_folder(&self) -> &'static str {
        "role"
    }

    /// The folder below the mount that maps another system's groups to policies, if there is one.
    fn group_folder(&self) -> Option<&'static str> {
        None
    }

    /// Calls `visit` with each user, role or group of a mount.
    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error>;

    /// Whether the mount calls another system with the credential that has this ID there.
    fn acts_with(&self, _ctx: &Context<'_>, _mount: &Mount, _credential_id: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Whether clients call `path` without a token.
    fn is_login(&self, path: &str) -> bool {
        endpoint::find(self.endpoints(), path).is_some_and(|endpoint| endpoint.open)
    }

    /// The role that a login names, as far as it is known before the login is decided.
    fn role_of(
        &self,
        _ctx: &Context<'_>,
        _mount: &Mount,
        _request: &Request<'_>,
    ) -> Result<Option<String>, Error> {
        Ok(None)
    }

    /// Whether a write would create a record, so that policies must allow `create`.
    fn creates(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Returns the current settings by which the token of a login is renewed.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the token's user or role no longer exists, or has changed.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        entry: &TokenEntry,
    ) -> Result<RenewalTerms, Error>;

    /// Checks the certificates of a client that renews a token, and returns the records that the check depends on.
    fn check_renewal(
        &self,
        _ctx: &Context<'_>,
        _origin: &LoginOrigin,
        _entry: &TokenEntry,
        _certificates: Option<&[Bytes]>,
        _responses: &ExternalResponses,
    ) -> Result<Vec<Precondition>, Halt> {
        Ok(Vec::new())
    }

    /// Asks the external system for the current groups of the token's user, and fails unless a login would
    /// still give the token's policies. Adds the records that this depends on to `txn`. Returns `None` if the
    /// method's renewals ask no other system.
    fn groups_at_renewal(
        &self,
        _ctx: &Context<'_>,
        _txn: &mut Txn,
        _origin: &LoginOrigin,
        _entry: &TokenEntry,
        _responses: &ExternalResponses,
    ) -> Result<Option<Vec<String>>, Halt> {
        Ok(None)
    }

    /// Adds the data that renewals need to a token that Vault or OpenBao has issued. `internal` is the data
    /// that the login method of that server kept for renewals.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the token must not be imported.
    fn adopt_token(
        &self,
        _ctx: &Context<'_>,
        _internal: &Map<String, Value>,
        _origin: &mut LoginOrigin,
        _entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        Ok(())
    }
}

/// A user or role, or a group of another system.
pub struct LoginSubject {
    pub name: String,
    pub is_group: bool,
    pub params: TokenParams,
    /// The name and metadata of the alias that all logins of this user or role share; `None`: they depend on
    /// who logs in.
    pub alias: Option<(String, BTreeMap<String, String>)>,
    /// When the last of the certificates that the role trusts expires, in Unix milliseconds.
    pub trusted_until_ms: Option<u64>,
}

impl LoginSubject {
    pub fn new(name: String, params: TokenParams) -> Self {
        Self { name, is_group: false, params, alias: None, trusted_until_ms: None }
    }
}

pub type VisitSubject<'v> = &'v mut dyn FnMut(LoginSubject) -> Result<(), Error>;

impl dyn LoginMethod {
    /// Plans a request without a token.
    pub fn login(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        if !self.is_login(request.path) {
            return Err(Error::Denied);
        }
        endpoint::route(self.endpoints(), ctx, mount, request)
    }

    /// Plans a request that policies have allowed.
    pub fn handle(
        &self,
        ctx: &mut Context<'_>,
        permit: &Permit,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        if permit.operation() != request.operation {
            return Err(Error::Denied);
        }
        endpoint::route(self.endpoints(), ctx, mount, request)
    }

    /// Returns the result of [`LoginMethod::role_of`] in the spelling of [`LoginOrigin::subject`]. Rate
    /// limits count logins by that name.
    pub fn subject_of(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<Option<String>, Error> {
        Ok(self.role_of(ctx, mount, request)?.and_then(|name| subject(&name).ok()))
    }
}

/// The login methods of a server.
#[derive(Clone, Copy)]
pub struct LoginMethods(pub &'static [&'static dyn LoginMethod]);

impl LoginMethods {
    pub fn iter(self) -> impl Iterator<Item = &'static dyn LoginMethod> {
        self.0.iter().copied()
    }

    /// Returns the login method of a mount; `None`: it is not an auth mount.
    pub fn of(self, mount: &Mount) -> Option<&'static dyn LoginMethod> {
        self.of_kind(Method::of(mount)?)
    }

    pub(crate) fn of_kind(self, kind: Method) -> Option<&'static dyn LoginMethod> {
        self.iter().find(|method| method.kind() == kind)
    }

    /// Checks that a client with these certificates may renew a token. Returns the preconditions of the
    /// renewal, and the settings that apply to it. A token that does not come from a login has neither.
    pub fn may_renew(
        self,
        ctx: &Context<'_>,
        entry: &TokenEntry,
        certificates: Option<&[Bytes]>,
        responses: &ExternalResponses,
    ) -> Result<(Vec<Precondition>, Option<TokenParams>), Halt> {
        let Some(origin) = &entry.login else { return Ok((Vec::new(), None)) };
        let method = self.of_kind(origin.method).ok_or_else(conclave_kernel::stored::unknown)?;
        let checked = method.check_renewal(ctx, origin, entry, certificates, responses)?;
        let RenewalTerms { unchanged, params } = method.renewal_terms(ctx, origin, entry)?;
        Ok(([unchanged].into_iter().chain(checked).collect(), Some(params)))
    }

    /// Whether the user or role that a token logged in with would now refuse the login. Returns false if that cannot be determined.
    pub fn is_outdated(self, ctx: &Context<'_>, entry: &TokenEntry) -> bool {
        let Some(origin) = &entry.login else { return false };
        // A narrow token is never renewed, so the terms of its login do not concern it.
        if entry.limits.narrow.is_some() {
            return false;
        }
        // Where another system keeps the users, only a new login could tell.
        let Some(method) = self.of_kind(origin.method).filter(|method| method.group_folder().is_none())
        else {
            return false;
        };

        // The token itself is valid, so a role that cannot be read must not make its lookup fail.
        matches!(method.renewal_terms(ctx, origin, entry), Err(Error::Invalid(_)))
    }
}

/// The settings for renewing the token of a login: the current settings of the user or role that the token was
/// issued for.
pub struct RenewalTerms {
    pub unchanged: Precondition,
    /// The current token settings.
    pub params: TokenParams,
}

/// Returns the name of a user or role as it is stored: in lower case, and without characters that can be
/// confused with others.
///
/// # Errors
/// [`Error::NotFound`]: no user or role can have this name.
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
}
