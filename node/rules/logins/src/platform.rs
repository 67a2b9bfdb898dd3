//! Shared code of the `gcp` and `azure` methods: verifies a token that the cloud platform has signed, and
//! checks the lists of bindings in roles. Other methods use its checks of URLs and lists too.

use conclave_access::method;
use conclave_access::params::TokenParams;
use conclave_kernel::external_call::{Halt, is_secret, is_url};
use conclave_kernel::{Context, Error, Mount, Request, Stored};
use conclave_keys::jose::document::{FetchError, Library};
use conclave_keys::jose::{Algorithm, Expected, LEEWAY_S_MAX, Leeways, Unverified, verify_by};
use serde_json::{Map, Value};
use url::Url;
use zeroize::Zeroizing;

use crate::named::{self, Named};
use crate::outcome::check_client_address;
use crate::setting;

/// Matches all names, and must be the only entry of its list.
pub const ANY: &str = "*";
/// Maximum length of a text setting, in bytes.
pub const TEXT_BYTES_MAX: usize = 2_048;
/// Maximum number of entries in a list.
const ENTRIES_MAX: usize = 256;

pub type Claims = Map<String, Value>;

/// A login request whose token has not been verified yet.
pub struct Attempt<R> {
    pub role_name: String,
    pub role: Stored<R>,
    pub token: Zeroizing<String>,
}

impl<R: Named> Attempt<R> {
    /// Loads the role of a login, and checks that it allows the caller's address. This comes first so that a
    /// login that fails here causes no request to another server.
    pub fn load(
        ctx: &Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
        role: Option<String>,
        jwt: Option<Zeroizing<String>>,
        params: fn(&R) -> &TokenParams,
    ) -> Result<Self, Error> {
        let given_name =
            role.filter(|name| !name.is_empty()).ok_or_else(|| Error::invalid("role is required"))?;
        let token = jwt.ok_or_else(|| Error::invalid("jwt is required"))?;

        let role_name =
            method::subject(&given_name).map_err(|_| Error::invalid("no role has such a name"))?;
        let role = named::load::<R>(ctx, mount.uuid(), &role_name)?;
        let role = role.ok_or_else(|| Error::invalid(format!("role {role_name:?} not found")))?;

        check_client_address(params(&role.value), request)?;
        Ok(Self { role_name, role, token })
    }
}

/// Returns the settings for fetching public documents: the system's CAs, no bearer token, and caching
/// allowed.
pub fn library<'r>(request: &Request<'r>) -> Library<'r> {
    Library { responses: request.responses(), authorities: "", bearer: "", anew: false }
}

/// Returns the time that tokens are checked against, in Unix seconds.
pub fn now_s(ctx: &Context<'_>) -> i64 {
    i64::try_from(ctx.agreed_ms / 1_000).unwrap_or(i64::MAX)
}

/// Verifies that one of the keys at `keys_url` has signed the token and that it has not expired, and returns
/// its claims. An empty `issuer` or list of `audiences` allows any.
pub fn verify(
    ctx: &Context<'_>,
    library: Library<'_>,
    token: &str,
    keys_url: &str,
    (issuer, audiences): (&str, &[String]),
) -> Result<Claims, Halt> {
    let keys =
        |anew| Library { anew, ..library }.keys(keys_url).map_err(|cause| fetch_error(keys_url, cause));
    let (algorithm, claims) = verify_by(token, keys)?.map_err(|cause| match cause {
        Unverified::Malformed(message) => Error::invalid(message),
        Unverified::Signature => {
            Error::invalid(format!("the token is not signed by any of the keys at {keys_url}"))
        }
    })?;

    if !claims.get("exp").is_some_and(Value::is_i64) {
        return Err(Error::invalid("the token has no expiration time (exp)").into());
    }
    let expected = Expected {
        algorithms: &[Algorithm::Rs256],
        issuer,
        subject: "",
        audiences,
        // The tokens that Vault's clients sign have only `exp`. This leeway sets how long before its expiry a token
        // without `nbf` and `iat` becomes valid.
        leeways: Leeways { not_before_s: LEEWAY_S_MAX, ..Leeways::default() },
        needs_time: true,
        now_s: now_s(ctx),
    };
    expected.check(algorithm, &claims).map_err(Error::Invalid)?;
    Ok(claims)
}

/// Converts a failure to fetch `url` into an upstream error. A `Halt`, such as a pending fetch, is passed on.
pub fn fetch_error(url: &str, cause: FetchError) -> Halt {
    match cause {
        FetchError::Halt(halt) => halt,
        FetchError::Bad(message) => {
            Error::Upstream(message.reword(|text| format!("{url} cannot be read: {text}"))).into()
        }
    }
}

/// Whether keys from this URL are safe from being replaced on the network. Forged keys would allow any login.
pub fn is_trustworthy(url: &str) -> bool {
    is_url(url) && Url::parse(url).is_ok_and(|url| is_secret(&url))
}

/// Validates the URL of a service, and returns it without a trailing slash. An empty URL stands for the
/// default.
pub fn service_url(name: &str, url: &str) -> Result<String, Error> {
    if !url.is_empty() && (!is_trustworthy(url) || url.contains(['?', '#'])) {
        return Err(Error::invalid(format!("{name} must be an https URL without a query")));
    }
    Ok(url.trim_end_matches('/').to_owned())
}

/// Replaces a list of bindings, if the request has it.
pub fn update_bindings(list: &mut Vec<String>, given: Option<Vec<String>>, name: &str) -> Result<(), Error> {
    setting::update(list, given);
    check_bindings(list, name)
}

/// Checks the size of a list of bindings, and that `*` is not mixed with other entries.
pub fn check_bindings(list: &[String], name: &str) -> Result<(), Error> {
    if list.len() > ENTRIES_MAX || list.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Error::invalid(format!("{name} has at most {ENTRIES_MAX} entries")));
    }
    if list.len() > 1 && list.iter().any(|text| text == ANY) {
        return Err(Error::invalid(format!("{name} cannot mix \"*\" with other entries")));
    }
    Ok(())
}

/// Whether the list excludes any caller. An empty list and `*` allow all.
pub fn restricts(list: &[String]) -> bool {
    !list.is_empty() && list != [ANY]
}

/// Whether the list allows a caller who has these names. Both platforms ignore the case of names.
pub fn allows<'n>(list: &[String], names: impl IntoIterator<Item = &'n String>) -> bool {
    let is_listed =
        |name: &String| !name.is_empty() && list.iter().any(|entry| entry.eq_ignore_ascii_case(name));
    !restricts(list) || names.into_iter().any(is_listed)
}

/// Refuses the binding `name` unless it is empty, because only the platform's management API could check it.
/// The error message recommends `instead`.
pub fn refuse_unchecked(body: &Map<String, Value>, name: &str, instead: &str) -> Result<(), Error> {
    match body.get(name) {
        None | Some(Value::Null) => Ok(()),
        Some(Value::String(text)) if text.is_empty() => Ok(()),
        Some(Value::Array(list)) if list.is_empty() => Ok(()),
        Some(Value::Object(pairs)) if pairs.is_empty() => Ok(()),
        Some(_) => Err(Error::invalid(format!(
            "{name} is not supported: this server checks the signed token alone, which does not prove it. Use {instead}"
        ))),
    }
}

/// Returns a warning for each of the credential fields `names` that `body` sets, because this server neither
/// needs nor stores them.
pub fn unused_credential_warnings(body: &Map<String, Value>, names: &[&str]) -> Vec<String> {
    let is_given =
        |name: &&&str| body.get(**name).and_then(Value::as_str).is_some_and(|text| !text.is_empty());
    let warning =
        |name| format!("{name} is not needed and was not stored: this server reads public keys only");
    names.iter().filter(is_given).map(warning).collect()
}
