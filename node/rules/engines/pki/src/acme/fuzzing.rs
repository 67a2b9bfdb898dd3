//! The parsers of the ACME server without a mount, for fuzzers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::Context;
use serde_json::json;

use super::identifier::Identifier;
use super::jwk::Jwk;
use super::jws::{Jws, Signer};
use super::{orders, validation};

/// Parses `input` as a request. Also parses its lines as the header, payload and signature of a request,
/// because few mutations get past base64.
///
/// # Panics
/// An identifier changes when it is formatted and parsed again, or names a different host in a URL.
pub fn parse(ctx: &Context<'_>, input: &[u8]) {
    let mut lines = input.splitn(3, |byte| *byte == b'\n');
    let [protected, payload, signature] =
        [(); 3].map(|()| URL_SAFE_NO_PAD.encode(lines.next().unwrap_or_default()));
    let wrapped = json!({ "protected": protected, "payload": payload, "signature": signature }).to_string();

    for jws in [input, wrapped.as_bytes()].into_iter().filter_map(|body| Jws::from_body(ctx, body).ok()) {
        if let Signer::Key(key) = &jws.signer {
            let _ = jws.verify(ctx, key);
        }
        let _ = (
            jws.has_mac_by(b"key"),
            Jws::inner(jws.field("externalAccountBinding").as_object(), &jws.url),
            Jwk::parse(jws.field("oldKey")),
            jws.field("replaces").as_str().map(orders::certificate_id),
        );

        for identifier in Identifier::parse_all(jws.field("identifiers")).unwrap_or_default() {
            assert!(
                Identifier::from_common_name(&identifier.text()).as_ref() == Some(&identifier),
                "two spellings"
            );
            if let Identifier::Dns(host) = identifier.below_wildcard().unwrap_or(identifier) {
                let url = url::Url::parse(&format!("http://{host}/")).ok();
                assert!(url.is_some_and(|url| url.domain() == Some(&host)), "another host in a URL");
            }
        }
    }

    validation::is_alpn_proof(input, &Identifier::Dns("example.com".to_owned()), &[0; 32]);
}
