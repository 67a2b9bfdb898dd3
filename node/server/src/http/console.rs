//! The web console: one page for all addresses below `/ui/`, and its script.
//!
//! Both are static, so they are also sent while the node is new or sealed. The console only calls the API, as
//! any client could.

use std::io::Read as _;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http_body_util::{Either, Full};
use hyper::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue,
    LOCATION, VARY,
};
use hyper::{Method, Request, Response, StatusCode};
use sha2::{Digest as _, Sha256};

use super::response::Payload;

const HOME: &str = "/ui/";
const ASSETS: &str = "/ui/assets/";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
const FOR_EVER: &str = "public, max-age=31536000, immutable";
const NOT_BUNDLED: &str = "This program was built without the web console. To get it, install a package of \
                           Conclave, or run `make build` in its source, which bundles the console first.\n";

struct Files {
    page: Bytes,
    /// The script's path, which contains its hash.
    script_path: String,
    script: Bytes,
    script_gzip: Bytes,
}

static FILES: LazyLock<Option<Files>> =
    LazyLock::new(|| Files::from_gzip(Bytes::from_static(conclave_console::SCRIPT_GZIP)));

impl Files {
    /// Builds the files from the compressed script. Returns `None` if there is no script.
    fn from_gzip(script_gzip: Bytes) -> Option<Self> {
        let mut script = Vec::new();
        GzDecoder::new(&script_gzip[..]).read_to_end(&mut script).ok()?;
        if script.is_empty() {
            return None;
        }

        let hash = hex::encode(Sha256::digest(&script_gzip[..]));
        let script_path = format!("{ASSETS}console-{}.js", &hash[..16]);
        let page = Bytes::from(conclave_console::PAGE.replace("SCRIPT", &script_path));
        Some(Self { page, script_path, script: Bytes::from(script), script_gzip })
    }
}

/// Whether a request is for the console. At `/`, clients other than browsers get the answer of the API.
pub fn is_requested<B>(request: &Request<B>) -> bool {
    let is_its_path = match request.uri().path() {
        "/" => accepts(request, ACCEPT, "text/html"),
        path => path == "/ui" || path.starts_with(HOME),
    };
    is_its_path && matches!(*request.method(), Method::GET | Method::HEAD)
}

pub fn answer<B>(request: &Request<B>) -> Response<Payload> {
    let is_head = request.method() == Method::HEAD;
    choose(FILES.as_ref(), request)
        .map(|body| Either::Left(Full::new(if is_head { Bytes::new() } else { body })))
}

/// Returns the response for a path of the console: a redirect to its home, the page, or the script.
fn choose<B>(files: Option<&Files>, request: &Request<B>) -> Response<Bytes> {
    let path = request.uri().path();
    if !path.starts_with(HOME) {
        let mut response = respond(StatusCode::TEMPORARY_REDIRECT, PLAIN_TEXT, Bytes::new());
        response.headers_mut().insert(LOCATION, HeaderValue::from_static(HOME));
        return response;
    }
    let Some(files) = files else {
        return respond(StatusCode::NOT_FOUND, PLAIN_TEXT, Bytes::from_static(NOT_BUNDLED.as_bytes()));
    };
    if !path.starts_with(ASSETS) {
        return respond(StatusCode::OK, "text/html; charset=utf-8", files.page.clone());
    }

    let is_gzip = accepts(request, ACCEPT_ENCODING, "gzip");
    let script = if is_gzip { files.script_gzip.clone() } else { files.script.clone() };
    let mut response = respond(StatusCode::OK, "text/javascript; charset=utf-8", script);
    let headers = response.headers_mut();
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    if is_gzip {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }

    // Let the script be cached only if the path has its own hash. Behind a load balancer, the page may have
    // come from a node of another release, and name another hash. This script works with that page too.
    if path == files.script_path {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static(FOR_EVER));
    }
    response
}

/// Whether the list in a header has `wanted`, with a weight other than 0.
fn accepts<B>(request: &Request<B>, header: HeaderName, wanted: &str) -> bool {
    let is_zero = |weight: &str| weight.chars().all(|sign| matches!(sign, '0' | '.'));
    let lists = request.headers().get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(wanted))
            && !parts.any(|part| part.strip_prefix("q=").is_some_and(is_zero))
    })
}

fn respond(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    for (name, value) in conclave_console::HEADERS.lines().filter_map(|line| line.split_once(": ")) {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzEncoder;
    use hyper::body::Body as _;
    use hyper::header::CONTENT_SECURITY_POLICY;

    use super::*;

    fn files(script: &str) -> Files {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(script.as_bytes()).unwrap();
        Files::from_gzip(Bytes::from(encoder.finish().unwrap())).unwrap()
    }

    fn get(path: &str, header: HeaderName, value: &str) -> Request<()> {
        Request::get(path).header(header, value).body(()).unwrap()
    }

    #[test]
    fn only_browsers_are_led_from_the_root_to_the_console() {
        for path in ["/", "/ui"] {
            let request = get(path, ACCEPT, "text/html,*/*;q=0.8");
            assert!(is_requested(&request));
            assert_eq!(choose(None, &request).headers()[LOCATION], HOME);
        }
        for path in ["/", "/uix", "/v1/ui/"] {
            assert!(!is_requested(&get(path, ACCEPT, "*/*")), "{path}");
        }
        assert!(!is_requested(&Request::post(HOME).body(()).unwrap()));
        let head = answer(&Request::head(HOME).body(()).unwrap());
        assert_eq!(head.body().size_hint().exact(), Some(0));
    }

    #[test]
    fn every_view_has_the_page_which_may_run_nothing_but_the_script() {
        let own = files("one");
        let page = choose(Some(&own), &get("/ui/secrets/secret/a.js", ACCEPT, "*/*"));
        assert!(String::from_utf8_lossy(page.body()).contains(&own.script_path));
        assert_eq!(page.headers()[CACHE_CONTROL], "no-store");
        let policy = page.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"), "{policy}");
    }

    #[test]
    fn a_script_is_kept_only_under_its_own_hash() {
        let (own, other) = (files("one"), files("two"));
        let kept = choose(Some(&own), &get(&own.script_path, ACCEPT_ENCODING, "br, gzip;q=0.5"));
        assert_eq!(kept.body(), &own.script_gzip);
        assert_eq!(kept.headers()[CONTENT_ENCODING], "gzip");
        assert_eq!(kept.headers()[CACHE_CONTROL], FOR_EVER);
        let lent = choose(Some(&own), &get(&other.script_path, ACCEPT_ENCODING, "gzip;q=0"));
        assert_eq!(String::from_utf8_lossy(lent.body()), "one");
        assert_eq!(lent.headers()[CACHE_CONTROL], "no-store");
        assert!(!lent.headers().contains_key(CONTENT_ENCODING));
    }

    #[test]
    fn a_program_without_the_console_says_how_to_get_it() {
        assert!(Files::from_gzip(Bytes::new()).is_none());
        let response = choose(None, &get(HOME, ACCEPT, "text/html"));
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert!(String::from_utf8_lossy(response.body()).contains("make build"));
    }
}
