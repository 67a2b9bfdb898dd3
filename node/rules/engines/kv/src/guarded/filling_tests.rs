//! Which requests get a key. `node/tests/wire/guarded_keys.py` has what becomes of a key in a cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_api::guarded::{Destination, Filled, GuardRequest, Outgoing, PRESETS, Refusal, normalize_host};
use proptest::prelude::*;

const PLACEHOLDER: &str = "sk-conclave-0123456789abcdef0123456789abcdef";
const VALUE: &str = "real-value";
const HOST: &str = "api.example.com";

fn guard(preset: &str, allow: &[String], deny: &[String]) -> Destination {
    let request = GuardRequest {
        preset: preset.to_owned(),
        hosts: vec![HOST.to_owned()],
        headers: vec!["Authorization".to_owned()],
        allow: allow.to_vec(),
        deny: deny.to_vec(),
    };
    Destination::from_request(&request).unwrap()
}

fn fill(destination: &Destination, line: &str, headers: &[(&str, &str)]) -> Result<Filled, Refusal> {
    let (method, target) = line.split_once(' ').unwrap();
    let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_bytes())));
    destination.fill(PLACEHOLDER, VALUE, &Outgoing { host: HOST, method, target, headers: &headers })
}

fn allows(destination: &Destination, line: &str) -> bool {
    fill(destination, line, &[("authorization", PLACEHOLDER)]).is_ok()
}

fn filled_header(header: &str) -> Option<String> {
    let filled = fill(&guard("", &[], &[]), "GET /", &[("Authorization", header)]).ok()?;
    Some(filled.header_value.expose().clone())
}

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

#[test]
fn only_a_header_that_is_the_placeholder_is_filled() {
    for form in ["^", "Bearer ^", "token ^", "Basic ^"] {
        assert_eq!(filled_header(&form.replace('^', PLACEHOLDER)), Some(form.replace('^', VALUE)));
    }
    for pair in ["^:", "^:x", "git:^", ":^"] {
        let header = basic(&pair.replace('^', PLACEHOLDER));
        assert_eq!(filled_header(&header), Some(basic(&pair.replace('^', VALUE))));
    }
    for form in ["x^", "^x", "^ x", "Bearer ^ x", "Bearer x ^", "a=b ^", "Bearer ^,^", "a\r\nb ^", ""] {
        assert_eq!(filled_header(&form.replace('^', PLACEHOLDER)), None, "{form}");
    }
    for pair in ["^", "a:b:^", "x^:y", "git:^x"] {
        assert_eq!(filled_header(&basic(&pair.replace('^', PLACEHOLDER))), None, "{pair}");
    }
}

#[test]
fn the_host_the_header_and_the_method_must_fit() {
    let any = guard("", &[], &[]);
    assert!(allows(&any, "DELETE /a/../b") && !allows(&any, "GET https://other.example/"));
    for method in ["TRACE", "trace", "CONNECT", "G\nET"] {
        assert!(!allows(&any, &format!("{method} /")), "{method}");
    }
    assert!(fill(&any, "GET /", &[("X-Other", PLACEHOLDER)]).is_err());
    for (host, fits) in
        [("API.example.com:443", true), ("other.example", false), ("api.example.com:444", false)]
    {
        let filled = fill(&any, "GET /", &[("Host", host), ("Authorization", PLACEHOLDER)]);
        assert_eq!(filled.ok().map(|filled| filled.header_index), fits.then_some(1), "{host}");
    }

    assert_eq!(normalize_host("[0::1]:8443").as_deref(), Some("[::1]:8443"));
    for host in
        ["", "*.example.com", "a@b.example", "a.example/x", "a.example.", "a:0", "a:+1", "a:1:2", "[a]"]
    {
        assert_eq!(normalize_host(host), None, "{host}");
    }
}

#[test]
fn no_spelling_of_a_path_passes_a_rule() {
    let openai = guard("openai", &[], &[]);
    assert!(allows(&openai, "POST /v1/chat/completions") && allows(&openai, "GET /v1/models/?a=../%2f"));
    for path in "/v1/organization/admin_api_keys /v1/Organization/x /v1/%6frganization /v1/realtime/sessions/ \
                 /v1//organization /v1/./organization /v1/x/../organization /v1/x/%2e%2E/organization /v1/x/..;/organization \
                 /v1/x%2f..%2forganization /v1/x\\..\\organization /v1/%252e%252e/x /v1/%c0%ae/x /v1/x?_method=PUT /v2/x"
        .split_whitespace()
    {
        assert!(!allows(&openai, &format!("POST {path}")), "{path}");
    }
    let overridden = [("Authorization", PLACEHOLDER), ("X-HTTP-Method-Override", "DELETE")];
    assert!(fill(&openai, "GET /v1/models", &overridden).is_err());
}

#[test]
fn each_preset_denies_all_that_it_lists_although_other_rules_allow_it() {
    for preset in PRESETS {
        let usual = GuardRequest { preset: preset.name.to_owned(), ..GuardRequest::default() };
        assert_eq!(Destination::from_request(&usual).unwrap().allow, preset.allow);

        let wide = guard(preset.name, &["/*".to_owned()], &[]);
        assert!(allows(&wide, "GET /x") && !preset.deny.is_empty());
        for rule in preset.deny {
            let line = rule.replace("* /", "POST /").replace(['+', '*'], "x");
            assert!(!allows(&wide, &line), "{line}");
        }
    }
}

fn rules() -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(r"(GET|POST|\*) (/(a|ab|\+)){0,2}/(a|ab|\+|\*|a\*)?", 0..3)
}

proptest! {
    #[test]
    fn a_destination_that_counts_as_narrower_allows_nothing_new(
        (wide_allow, wide_deny, narrow_allow, narrow_deny) in (rules(), rules(), rules(), rules()),
        lines in prop::collection::vec("(GET|POST|HEAD) (/(a|A|ab|b|%61|[.][.])){0,3}/(a|ab|b)?", 32),
    ) {
        let wide = guard("", &wide_allow, &wide_deny);
        let narrow = guard("", &narrow_allow, &[narrow_deny, wide_deny].concat());
        for (wide, narrow) in [(&wide, &narrow), (&narrow, &wide)] {
            prop_assert!(wide.covers(wide));
            for line in lines.iter().filter(|line| wide.covers(narrow) && allows(narrow, line)) {
                prop_assert!(allows(wide, line), "{}", line);
            }
        }
    }

    #[test]
    fn no_text_around_the_placeholder_is_sent_but_a_scheme(before in "[ -~\r\n]{0,4}", after in "[ -~\r\n]{0,2}") {
        if let Some(header) = filled_header(&format!("{before}{PLACEHOLDER}{after}")) {
            let scheme = header.strip_suffix(VALUE).unwrap();
            prop_assert!(after.trim().is_empty() && scheme.trim() == before.trim());
            prop_assert!(scheme.is_empty() || (scheme.ends_with(' ') && !scheme.contains(['\r', '\n', '=', ','])));
        }
    }

    #[test]
    fn the_masks_cover_basic_authentication(user in "[a-z]{0,8}") {
        let header = basic(&format!("{user}:{PLACEHOLDER}"));
        let filled = fill(&guard("", &[], &[]), "GET /", &[("Authorization", header.as_str())]).unwrap();
        let masks = Vec::from_iter(filled.masks.iter().map(|mask| mask.expose().as_str()));
        prop_assert_eq!(masks, [VALUE, &filled.header_value.expose()["Basic ".len()..]]);
    }
}
