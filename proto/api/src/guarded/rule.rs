//! Rules for the method and the path of a request, such as `GET /v1/*`.
//!
//! As in policies, `+` stands for one segment, and a `*` at the end for any rest.

/// Maximum length of a rule, in bytes.
const BYTES_MAX: usize = 256;
const ANY_METHOD: &str = "*";
const ANY_SEGMENT: &str = "+";

/// Returns a rule in the form in which it is stored, or `None` if it is malformed. A rule without a method allows any.
pub(super) fn normalize(text: &str) -> Option<String> {
    let (method, path) = match text.split_whitespace().collect::<Vec<_>>()[..] {
        [path] => (ANY_METHOD, path),
        [method, path] => (method, path),
        _ => return None,
    };
    let method = method.to_ascii_uppercase();

    let stem = path.strip_suffix('*').unwrap_or(path);
    let has_stray_wildcard =
        stem.contains('*') || path.split('/').any(|segment| segment.contains('+') && segment != ANY_SEGMENT);
    let is_literal = unambiguous_path(stem).is_some_and(|decoded| decoded == stem);
    let is_valid = (method == ANY_METHOD || is_method(&method)) && is_literal && !has_stray_wildcard;
    (is_valid && text.len() <= BYTES_MAX).then(|| format!("{method} {path}"))
}

pub(super) fn is_method(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-')
}

/// Decodes a request's path. Returns `None` if servers disagree about which segments it has.
pub(super) fn unambiguous_path(path: &str) -> Option<String> {
    let mut segments = vec![String::new()];
    let mut rest = path.strip_prefix('/')?.split('/').peekable();
    while let Some(segment) = rest.next() {
        let decoded = percent_encoding::percent_decode_str(segment).decode_utf8().ok()?;
        let has_separator = decoded.contains(|sign: char| sign.is_control() || "/\\;%?#".contains(sign));
        let is_final_slash = decoded.is_empty() && rest.peek().is_none();
        if has_separator || (decoded.trim_matches(['.', ' ']).is_empty() && !is_final_slash) {
            return None;
        }
        segments.push(decoded.into_owned());
    }
    Some(segments.join("/"))
}

/// Whether a rule matches a request with this decoded path.
pub(super) fn matches(rule: &str, method: &str, path: &str) -> bool {
    let Some((own_method, pattern)) = rule.split_once(' ') else { return false };
    if own_method != ANY_METHOD && own_method != method {
        return false;
    }

    let stem = pattern.strip_suffix('*');
    let mut wanted = stem.unwrap_or(pattern).split('/').peekable();
    let mut segments = path.split('/');
    while let Some(own) = wanted.next() {
        let Some(segment) = segments.next() else { return false };
        if stem.is_some() && wanted.peek().is_none() {
            return segment.starts_with(own);
        }
        if own != segment && (own != ANY_SEGMENT || segment.is_empty()) {
            return false;
        }
    }
    segments.next().is_none()
}

/// Like [`matches()`], but also for the spellings that a server may take for the same path.
pub(super) fn matches_loosely(rule: &str, method: &str, path: &str) -> bool {
    let rule = rule.to_ascii_uppercase();
    let path = path.to_ascii_uppercase();
    let bare = path.trim_end_matches(['/', '.', ' ']);
    let methods = [method, if method == "HEAD" { "GET" } else { method }];
    let spellings = [path.as_str(), bare, &format!("{bare}/")];
    methods.iter().any(|method| spellings.iter().any(|path| matches(&rule, method, path)))
}

/// Whether `wide` matches every request that `narrow` matches.
pub(super) fn covers(wide: &str, narrow: &str) -> bool {
    let Some((method, pattern)) = narrow.split_once(' ') else { return false };
    // No rule has a literal wildcard, so only a wildcard of `wide` matches one of `narrow`.
    (wide.ends_with('*') || !narrow.ends_with('*')) && matches(wide, method, pattern)
}
