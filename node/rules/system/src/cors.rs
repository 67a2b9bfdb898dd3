//! `sys/config/cors`: the origins whose pages may call the API from a browser.
//!
//! A sealed node cannot read the settings, and so sends no CORS headers. Preflight requests are not audited.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, Plan, Reply, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{Invalid, Request, Response, lenient};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const ANY_ORIGIN: &str = "*";
/// The headers that Vault always allows.
const STANDARD_HEADERS: [&str; 10] = [
    "Content-Type",
    "X-Requested-With",
    "X-Vault-AWS-IAM-Server-ID",
    "X-Vault-MFA",
    "X-Vault-No-Request-Forwarding",
    "X-Vault-Wrap-Format",
    "X-Vault-Wrap-TTL",
    "X-Vault-Policy-Override",
    "Authorization",
    "X-Vault-Token",
];
/// Maximum number of origins, and of further headers. `ENTRY_BYTES_MAX` limits the length of each.
const ENTRIES_MAX: usize = 100;
const ENTRY_BYTES_MAX: usize = 256;
/// The path that the record is sealed with.
const PATH: &str = "cors";

#[derive(Debug, Clone, Serialize, Deserialize, Request, Response)]
#[api(ignored = "enable enabled")]
pub struct Cors {
    /// The origins whose pages may call the API, or `*` for all.
    #[api(required, with = entries)]
    allowed_origins: Vec<String>,
    /// The request headers that these origins' pages may send, beside the standard ones.
    ///
    /// The record and the response have the standard ones first.
    #[api(with = entries)]
    pub allowed_headers: Vec<String>,
    /// Let browsers send cookies and client certificates.
    pub allow_credentials: bool,
}

#[derive(Response)]
pub struct CorsResponse {
    enabled: bool,
    #[api(flatten)]
    cors: Option<Cors>,
}

impl Cors {
    /// Loads the settings. Returns `None` if CORS is not enabled.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Option<Self>, Error> {
        Ok(stored::load_cached(view, barrier, &plain_key(Kind::Cors), 0)?.map(|found| found.value))
    }

    pub fn allows(&self, origin: &str) -> bool {
        // People copy an origin from the address bar, with its slash.
        let matches = |allowed: &String| allowed.trim_end_matches('/').eq_ignore_ascii_case(origin);
        self.allowed_origins.iter().any(|allowed| allowed == ANY_ORIGIN || matches(allowed))
    }

    fn from_request(payload: Payload<'_, Self>) -> Result<Self, Error> {
        let Self { allowed_origins, allowed_headers: further_headers, allow_credentials } =
            payload.parse()?;
        if allowed_origins.is_empty() {
            return Err(Error::invalid("allowed_origins must name at least one origin, or be \"*\""));
        }
        if allowed_origins.iter().any(|origin| origin == ANY_ORIGIN) {
            if allowed_origins.len() > 1 {
                return Err(Error::invalid("\"*\" allows all origins, and must be the only one"));
            }
            if allow_credentials {
                return Err(Error::invalid(
                    "with allow_credentials and the origin *, any page could log in with its visitor's client \
                     certificate: name the origins",
                ));
            }
        }

        let mut allowed_headers = STANDARD_HEADERS.map(str::to_owned).to_vec();
        for header in further_headers {
            // Skip duplicates, because Terraform writes back what it has read, with the standard headers.
            if !allowed_headers.iter().any(|known| known.eq_ignore_ascii_case(&header)) {
                allowed_headers.push(header);
            }
        }
        Ok(Self { allowed_origins, allowed_headers, allow_credentials })
    }
}

/// Parses a list of texts that are valid in a header.
fn entries(body: &Map<String, Value>, name: &str) -> Result<Vec<String>, Invalid> {
    let entries = lenient::filled_texts(body, name)?.unwrap_or_default();
    let fits = |entry: &String| {
        (1..=ENTRY_BYTES_MAX).contains(&entry.len()) && entry.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if entries.len() > ENTRIES_MAX || !entries.iter().all(fits) {
        return Err(Invalid::new(format!(
            "{name} takes up to {ENTRIES_MAX} entries of up to {ENTRY_BYTES_MAX} ASCII characters, without \
             spaces"
        )));
    }
    Ok(entries)
}

pub fn read(ctx: &Context<'_>) -> Result<Reply<CorsResponse>, Error> {
    let cors = Cors::load(ctx.view, ctx.barrier)?;
    Ok(Reply::of(&CorsResponse { enabled: cors.is_some(), cors }))
}

/// # Errors
/// [`Error::Invalid`]: the settings are not usable.
pub fn write(ctx: &mut Context<'_>, payload: Payload<'_, Cors>) -> Result<Plan, Error> {
    let cors = Cors::from_request(payload)?;
    let mut txn = Txn::default();
    stored::put(ctx, &mut txn, &plain_key(Kind::Cors), PATH, &cors, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn delete() -> Plan {
    let mut txn = Txn::default();
    txn.delete(plain_key(Kind::Cors));
    Plan { txn, reply: Reply::no_content() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(body: &Value) -> Result<Cors, Error> {
        Cors::from_request(Payload::new(body.as_object().unwrap()))
    }

    #[test]
    fn only_the_origins_that_are_named_are_allowed() {
        let cors = parse(&json!({ "allowed_origins": "https://A.example/, http://b.example:81" })).unwrap();
        assert!(cors.allows("https://a.example") && cors.allows("http://b.example:81"));
        for other in ["http://a.example", "https://a.example.org", "http://b.example", "null", ""] {
            assert!(!cors.allows(other), "{other}");
        }
        assert!(parse(&json!({ "allowed_origins": ["*"] })).unwrap().allows("https://any.example"));
    }

    #[test]
    fn settings_that_were_read_can_be_written_again() {
        let first = parse(&json!({ "allowed_origins": "*", "allowed_headers": "X-Trace" })).unwrap();
        assert_eq!(first.allowed_headers.len(), STANDARD_HEADERS.len() + 1);
        assert_eq!(parse(&json!(first)).unwrap().allowed_headers, first.allowed_headers);
    }

    #[test]
    fn unusable_and_dangerous_settings_are_refused() {
        for body in [
            json!({}),
            json!({ "allowed_origins": "*,https://a.example" }),
            json!({ "allowed_origins": "*", "allow_credentials": true }),
            json!({ "allowed_origins": "*", "allowed_headers": ["a\r\nb"] }),
            json!({ "allowed_origins": vec!["https://a.example"; ENTRIES_MAX + 1] }),
        ] {
            assert!(parse(&body).is_err(), "{body}");
        }
    }
}
