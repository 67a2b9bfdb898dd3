//! Hides tokens in paths. Paths are recorded in clear, but old clients and typing mistakes put tokens into
//! them.

use std::borrow::Cow;

use conclave_access::identity::TOKEN_MOUNT_PATH;

use super::hash::Salt;

/// The routes in which early releases of Vault took a token as the rest of the path. Whatever follows them is
/// hidden, because an imported token can have any form.
const TOKEN_ROUTES: [&str; 7] =
    ["lookup/", "lookup-self/", "renew/", "renew-self/", "revoke/", "revoke-self/", "revoke-orphan/"];
/// The prefixes that the tokens of Conclave, OpenBao and Vault have before their dot.
const TOKEN_PREFIXES: [&str; 6] = ["s", "b", "r", "hvs", "hvb", "hvr"];
const RANDOM_CHARACTERS_MIN: usize = 24;

/// Replaces each token in a path by its keyed hash, or by `omitted` if there is no salt.
pub fn without_tokens<'p>(path: &'p str, salt: Option<&Salt>) -> Cow<'p, str> {
    let hidden = |token: &str| salt.map_or_else(|| "omitted".to_owned(), |salt| salt.hash(token));
    let below = path.strip_prefix(TOKEN_MOUNT_PATH);
    let token = below.and_then(|below| TOKEN_ROUTES.iter().find_map(|route| below.strip_prefix(route)));
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        return [&path[..path.len() - token.len()], &hidden(token)].concat().into();
    }

    // Elsewhere, tokens are recognised by their form.
    if !path.contains('.') || !path.split('/').any(is_token) {
        return path.into();
    }
    let segments =
        path.split('/').map(|segment| if is_token(segment) { hidden(segment) } else { segment.to_owned() });
    segments.collect::<Vec<_>>().join("/").into()
}

fn is_token(segment: &str) -> bool {
    let Some((prefix, rest)) = segment.split_once('.') else { return false };
    let random = rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    TOKEN_PREFIXES.contains(&prefix)
        && random.clone().any(|byte| byte.is_ascii_uppercase())
        && random.count() >= RANDOM_CHARACTERS_MIN
}
