//! Login requests, the answers of STS and OCSP responders about them, and the batch tokens that
//! clients show afterwards.

use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use conclave_access::token::{self, TokenCaches};
use conclave_kernel::crypto::Carried;
use conclave_kernel::effect::{Effect, EffectResults};
use conclave_kernel::external_call::{ExternalResponse, ExternalResponses, Task};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, PlanOutcome, Request};
use conclave_schema::Payload;
use conclave_server::registry::METHODS;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::engine::root;
use super::{check_refusal, first_line, object};
use crate::canary::{self, planted};
use crate::sealing::BARRIER;
use crate::state::{START_MS, State};

const STS: &str = "https://sts.amazonaws.com/";
const ROLE_ARN: &str = "arn:aws:iam::123456789012:role/web";
const SESSION_ARN: &str = "arn:aws:sts::123456789012:assumed-role/web/s";
/// A login request as clients sign it. Only STS's answer to it varies.
const SIGNED: &str = r#"{"role":"web","iam_http_request_method":"POST","iam_request_url":"aHR0cHM6Ly9zdHMuYW1hem9uYXdzLmNvbS8=","iam_request_body":"QWN0aW9uPUdldENhbGxlcklkZW50aXR5JlZlcnNpb249MjAxMS0wNi0xNQ==","iam_request_headers":{"Authorization":"AWS4-HMAC-SHA256 Credential=A/1/us-east-1/sts/aws4_request, SignedHeaders=host, Signature=0"}}"#;

/// A client's certificate and its issuer's. The answers in the corpus are signed with keys that are gone.
const ALICE: &str = include_str!("alice.pem");
/// The only OCSP answer with which the client can log in. It ends in the signature.
const GOOD_ANSWER: &[u8] = include_bytes!("../../corpus/ocsp_answer/good");
const SIGNATURE_BYTES: usize = 60;

/// A state with a mount of each login method, and a user or role that can log in.
static MOUNTED: LazyLock<State> = LazyLock::new(|| {
    let mut door = Door::to(State::default(), 11);
    let role = json!({ "bound_iam_principal_arn": ROLE_ARN, "resolve_aws_unique_ids": false, "token_type": "batch" });
    for (path, body) in [
        ("sys/auth/userpass", json!({ "type": "userpass" })),
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("sys/auth/aws", json!({ "type": "aws" })),
        ("auth/approle/role/app", json!({ "role_id": "the-role" })),
        ("auth/approle/role/app/custom-secret-id", json!({ "secret_id": "the-secret" })),
        ("auth/aws/role/web", role),
        ("sys/auth/cert", json!({ "type": "cert" })),
        (
            "auth/cert/certs/web",
            json!({ "certificate": &ALICE[ALICE.rfind("-----BEGIN").unwrap_or_default()..], "ocsp_enabled": true, "ocsp_servers_override": "http://r" }),
        ),
    ] {
        let body = body.as_object().expect("it is one");
        let plan = match path.strip_prefix("sys/auth/") {
            Some(path) => door.enable(path, body),
            None => match door.ask(path, body, &ExternalResponses::default()) {
                Ok(PlanOutcome::Ready(plan)) => plan,
                _ => panic!("{path} is written at once"),
            },
        };
        door.state.commit(plan.txn);
    }
    door.state
});

/// The login methods on a state in memory.
struct Door {
    state: State,
    rng: StdRng,
    /// The certificates that the client has shown in the TLS handshake.
    certificates: Option<Vec<Bytes>>,
}

impl Door {
    fn to(state: State, seed: u64) -> Self {
        Self { state, rng: StdRng::seed_from_u64(seed), certificates: None }
    }

    fn open() -> Self {
        Self::to(MOUNTED.clone(), 12)
    }

    fn table(&self) -> MountTable {
        MountTable::load(&self.state, &BARRIER).expect("the table was written by a plan")
    }

    fn enable(&mut self, path: &str, body: &Map<String, Value>) -> Plan {
        let (table, permit) = (self.table(), root(Operation::Write));
        let mut ctx = Context {
            view: &self.state,
            barrier: &BARRIER,
            now_ms: START_MS,
            agreed_ms: START_MS,
            rng: &mut self.rng,
        };
        conclave_system::mount::enable_auth(&mut ctx, &permit, &table, path, Payload::new(body))
            .expect("nothing is there yet")
    }

    fn is_login(&self, path: &str) -> bool {
        let table = self.table();
        let found = table.resolve(path).and_then(|(mount, rest)| Some((METHODS.of(mount)?, rest)));
        found.is_some_and(|(method, rest)| method.is_login(rest))
    }

    /// Decides one request: a login, or else a request with the root token.
    fn ask(
        &mut self,
        path: &str,
        body: &Map<String, Value>,
        responses: &ExternalResponses,
    ) -> Result<PlanOutcome, Error> {
        let table = self.table();
        let (mount, rest) = table.resolve(path).ok_or(Error::NotFound)?;
        let method = METHODS.of(mount).ok_or(Error::NotFound)?;

        let operation = Operation::Write;
        let query = Default::default();
        let results = EffectResults { responses: responses.clone(), ..EffectResults::default() };
        let certificates = self.certificates.as_deref();
        let request = Request {
            full_path: path,
            results: &results,
            certificates,
            ..Request::new(operation, rest, &query, body)
        };
        let mut ctx = Context {
            view: &self.state,
            barrier: &BARRIER,
            now_ms: START_MS,
            agreed_ms: START_MS,
            rng: &mut self.rng,
        };

        if method.is_login(rest) {
            method.login(&mut ctx, mount, &request)
        } else {
            method.handle(&mut ctx, &root(operation), mount, &request)
        }
    }
}

/// Fuzzes logins. The first line is the login path below `auth/`, and the body follows.
pub fn login(input: &[u8]) {
    let (path, body) = first_line(input);
    let Ok(path) = str::from_utf8(path) else { return };
    let path = format!("auth/{path}");
    let mut door = Door::open();
    if !door.is_login(&path) {
        return;
    }

    let mut body = match object(body) {
        Ok(body) => body,
        Err(failure) => return check_refusal(&failure),
    };
    canary::plant(&mut body, &[]);

    match door.ask(&path, &body, &ExternalResponses::default()) {
        // A password is checked before a token is issued.
        Ok(PlanOutcome::Blocked(_, Effect::PasswordHash(_))) => {
            assert!(path.starts_with("auth/userpass/login/"))
        }
        Ok(PlanOutcome::Blocked(_, Effect::Request(external))) => {
            assert_eq!((external.url.as_str(), path.as_str()), (STS, "auth/aws/login"), "only STS is asked");
            let Task::Query(asked) = &external.task else { panic!("it is signed as a POST") };
            let asked = str::from_utf8(asked).expect("it was text");
            assert!(asked.contains("Action=GetCallerIdentity") && asked.matches("Action").count() == 1);
            for (name, value) in &external.headers {
                assert!(name.bytes().chain(value.bytes()).all(|byte| (b' '..=b'~').contains(&byte)));
                assert!(!matches!(name.as_str(), "transfer-encoding" | "connection" | "content-length"));
            }
        }
        Ok(PlanOutcome::Ready(plan)) => {
            let id = |name: &str| body.get(name).and_then(Value::as_str);
            let knew = (id("role_id"), id("secret_id")) == (Some("the-role"), Some("the-secret"));
            assert!(knew && path == "auth/approle/login", "a stranger has a token");
            assert!(plan.reply.auth.is_some() && !plan.txn.is_empty());
        }
        Ok(PlanOutcome::Blocked(_, Effect::Change(_))) => panic!("a login changes no other system"),
        Ok(PlanOutcome::Blocked(_, Effect::RsaKey { .. })) => panic!("a login needs no new key"),
        Ok(PlanOutcome::Denied(_, error)) | Err(error) => refused(error),
    }
}

/// Fuzzes STS's answer. The first line is its content type, and the content follows.
pub fn sts_answer(input: &[u8]) {
    let (content_type, answer) = first_line(input);
    let Ok(content_type) = str::from_utf8(content_type) else { return };
    let body: Map<String, Value> = serde_json::from_str(SIGNED).expect("it is JSON");
    let mut door = Door::open();
    let Ok(PlanOutcome::Blocked(_, Effect::Request(external))) =
        door.ask("auth/aws/login", &body, &ExternalResponses::default())
    else {
        panic!("STS must be asked");
    };

    let answer = planted(&String::from_utf8_lossy(answer));
    let response = ExternalResponse {
        status: 200,
        content_type: content_type.to_owned(),
        retry_after: None,
        body: Zeroizing::new(answer.clone().into_bytes()),
    };
    let mut responses = ExternalResponses::default();
    responses.add(external, Arc::new(Ok(response)));

    match door.ask("auth/aws/login", &body, &responses) {
        Ok(PlanOutcome::Ready(plan)) => {
            let is_vouched = content_type.starts_with("text/xml")
                && answer.contains("GetCallerIdentityResult")
                && [ROLE_ARN, SESSION_ARN]
                    .iter()
                    .any(|arn| answer.contains(arn.rsplit('/').next().unwrap_or(arn)));
            assert!(is_vouched && plan.reply.auth.is_some(), "a login without an identity from STS");
        }
        Ok(_) => panic!("it was answered"),
        Err(Error::Upstream(message)) => canary::assert_absent(&message),
        Err(error) => refused(error),
    }
}

/// Fuzzes an OCSP responder's answer about a client's certificate.
pub fn ocsp_answer(input: &[u8]) {
    let mut door = Door::open();
    let leaf = CertificateDer::from_pem_slice(ALICE.as_bytes()).expect("it is one");
    door.certificates = Some(vec![Bytes::copy_from_slice(&leaf)]);

    let mut responses = ExternalResponses::default();
    loop {
        match door.ask("auth/cert/login", &Map::new(), &responses) {
            Ok(PlanOutcome::Blocked(_, Effect::Request(external))) if responses.has_room() => {
                assert_eq!(external.url, "http://r");
                let body = Zeroizing::new(input.to_vec());
                let response =
                    ExternalResponse { status: 200, content_type: String::new(), retry_after: None, body };
                responses.add(external, Arc::new(Ok(response)));
            }
            Ok(PlanOutcome::Ready(_)) => {
                let signature = &GOOD_ANSWER[GOOD_ANSWER.len() - SIGNATURE_BYTES..];
                let has_signature = input.windows(SIGNATURE_BYTES).any(|part| part == signature);
                return assert!(has_signature, "a login without a good answer from the responder");
            }
            Ok(_) => panic!("a responder is asked twice at most"),
            Err(error) => {
                assert_ne!(input, GOOD_ANSWER, "{error}");
                return refused(error);
            }
        }
    }
}

/// Fuzzes batch tokens. If the first byte is odd, the rest is sealed into a token. Otherwise it is the
/// token's text.
pub fn batch_token(input: &[u8]) {
    let Some((&kind, rest)) = input.split_first() else { return };
    let is_sealed = kind & 1 == 1;
    let text = if is_sealed {
        let mut rng = StdRng::seed_from_u64(13);
        format!("b.{}", BASE64.encode(BARRIER.seal_carried(Carried::BatchToken, rest, &mut rng)))
    } else {
        format!("b.{}", String::from_utf8_lossy(rest))
    };

    let state = &*MOUNTED;
    match token::identify(state, &BARRIER, &TokenCaches::default(), START_MS, &text, None) {
        Ok(identified) => {
            assert!(is_sealed, "a token that nobody made");
            assert!(identified.expires_at_ms > START_MS, "a batch token has an end");
            // Unread members of the claims may contain escapes that are no valid characters.
            if let Ok(claims) = serde_json::from_slice::<Value>(rest) {
                assert_eq!(json!(identified.entry.policies), claims["p"]);
            }
        }
        Err(error) => {
            assert!(matches!(error, Error::Denied | Error::Corrupt(_)), "{error}");
            assert!(is_sealed || error == Error::Denied, "a stranger learns more than a refusal");
        }
    }
}

fn refused(error: Error) {
    // A missing path is a valid answer.
    if error != Error::NotFound {
        check_refusal(&error.into());
    }
}
