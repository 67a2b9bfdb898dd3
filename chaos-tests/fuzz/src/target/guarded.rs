//! A program's request that asks for a guarded key.

use conclave_api::guarded::{Destination, GuardRequest, Outgoing};

use crate::canary::{self, CANARY};

const PLACEHOLDER: &str = "conclave-0123456789abcdef0123456789abcdef";

/// The first line has the method, the host and the target, the second line a rule, and each further line a header. `^`
/// stands for the placeholder.
///
/// # Panics
/// If the key goes to another host or into another header, passes a rule, or is in a refusal.
pub fn header(input: &[u8]) {
    let input = input.split(|byte| *byte == b'^').collect::<Vec<_>>().join(PLACEHOLDER.as_bytes());
    let (first, rest) = super::first_line(&input);
    let (rule, rest) = super::first_line(rest);
    let first = String::from_utf8_lossy(first);
    let [method, host, target] = first.splitn(3, ' ').collect::<Vec<_>>()[..] else { return };
    let headers = Vec::from_iter(rest.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((str::from_utf8(name).ok()?, &value[1..]))
    }));

    let wanted = GuardRequest {
        hosts: vec!["api.example.com".to_owned()],
        allow: vec![String::from_utf8_lossy(rule).into_owned()],
        deny: vec!["* /v1/keys*".to_owned()],
        ..GuardRequest::default()
    };
    let Ok(destination) = Destination::from_request(&wanted) else { return };
    assert!(destination.covers(&destination));

    let filled =
        match destination.fill(PLACEHOLDER, CANARY, &Outgoing { host, method, target, headers: &headers }) {
            Ok(filled) => filled,
            Err(_) if input.windows(CANARY.len()).any(|window| window == CANARY.as_bytes()) => return,
            Err(refusal) => return canary::assert_absent(&refusal.to_string()),
        };
    assert_eq!((filled.host.as_str(), filled.port), ("api.example.com", 443));
    assert!(headers[filled.header_index].0.eq_ignore_ascii_case("authorization"));
    let path = target.split('?').next().unwrap_or_default().to_ascii_lowercase();
    assert!(method != "TRACE" && !path.starts_with("/v1/keys"));
    assert!(["/../", "/./", "//", "%2f", "%5c", "/%2e%2e/"].iter().all(|sign| !path.contains(sign)));

    // The header is one line, and the masks cover all of it but the scheme.
    let value = filled.header_value.expose();
    assert!(value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' '));
    let credential = value.rsplit(' ').next().unwrap_or_default();
    assert!(filled.masks.iter().any(|mask| mask.matches(credential.as_bytes())));
}
