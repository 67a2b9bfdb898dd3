//! The login with AWS credentials: a signed `GetCallerIdentity` request for AWS's STS, which the
//! server forwards. The signed request is valid for 15 minutes, and for nothing else.

mod web_identity;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_client::{Request, Secret};
use conclave_proto::aws_signature::{self, Key, Scope, Unsigned};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::failure::Failure;

const SERVICE: &str = "sts";
const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";
const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
/// Names the server that the request is for, so that no other server can replay it.
const SERVER_ID: &str = "x-vault-aws-iam-server-id";
/// The region of the global STS endpoint, which servers use unless they are configured otherwise.
const REGION: &str = "us-east-1";
/// As a value of `region`: take the region from the environment.
const AUTO: &str = "auto";

/// The settings of a login. It has no `Debug`, since it may hold a key.
#[derive(Default)]
pub struct Options {
    pub role: Option<String>,
    pub header_value: Option<String>,
    pub region: Option<String>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    pub session_token: Option<String>,
}

/// The credentials that sign the request. It has no `Debug`.
struct Signer {
    key_id: String,
    secret_key: Secret<String>,
    /// The session token of an assumed role.
    session: Option<String>,
}

/// The request that logs in. Without a key, it assumes the role that the environment names, as in a pod with IRSA.
pub async fn request(
    mount: &str,
    mut options: Options,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Request, Failure> {
    let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
    let region = match options.region.take() {
        Some(region) if region == AUTO => region_of(&variable),
        region => region,
    };
    let region = checked(region)?;
    let server = options.header_value.take();
    if server.as_ref().is_some_and(|server| !server.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(Failure::usage(
            "header_value must consist of printable ASCII characters, without spaces",
        ));
    }
    let signer = Signer::of(&mut options, &variable).await?;
    let mut body = signed_request(&signer, &region, server, Timestamp::now());
    body.insert("role".to_owned(), options.role.take().unwrap_or_default().into());
    Ok(Request::put(format!("auth/{mount}/login"), Value::Object(body)))
}

fn region_of(variable: &impl Fn(&str) -> Option<String>) -> Option<String> {
    variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"))
}

/// A region becomes part of a host's name.
fn checked(region: Option<String>) -> Result<String, Failure> {
    let region = region.unwrap_or_else(|| REGION.to_owned());
    if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(Failure::usage("region must be an AWS region, such as eu-central-1"));
    }
    Ok(region)
}

impl Signer {
    async fn of(options: &mut Options, variable: &impl Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        let own = match (options.access_key_id.take(), options.secret_access_key.take()) {
            (Some(key_id), Some(secret_key)) => Some((key_id, secret_key)),
            (None, None) => None,
            // With one of the two missing, the environment must not supply another identity.
            _ => {
                return Err(Failure::usage(
                    "aws_access_key_id and aws_secret_access_key must be given together; without both, \
                     AWS_ACCESS_KEY_ID and \
                     AWS_SECRET_ACCESS_KEY are used",
                ));
            }
        };
        let session = options.session_token.take();
        if own.is_none() && session.is_some() {
            return Err(Failure::usage(
                "aws_security_token requires aws_access_key_id and aws_secret_access_key",
            ));
        }
        let (key_id, secret_key, session) = match own {
            Some((key_id, secret_key)) => (key_id, secret_key, session),
            None => {
                if variable("AWS_ACCESS_KEY_ID").is_none()
                    && let Some((role, file)) =
                        variable("AWS_ROLE_ARN").zip(variable("AWS_WEB_IDENTITY_TOKEN_FILE"))
                {
                    return web_identity::assume(&role, &file, variable).await;
                }
                let missing = || {
                    Failure::usage(
                        "no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and \
                         AWS_SESSION_TOKEN for an \
                         assumed role; or AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE",
                    )
                };
                let key_id = variable("AWS_ACCESS_KEY_ID").ok_or_else(missing)?;
                let secret_key = variable("AWS_SECRET_ACCESS_KEY").ok_or_else(missing)?;
                (key_id, secret_key, variable("AWS_SESSION_TOKEN"))
            }
        };
        Ok(Self { key_id, secret_key: Secret::new(secret_key), session })
    }
}

/// The signed request as the fields of a login.
fn signed_request(
    signer: &Signer,
    region: &str,
    server: Option<String>,
    now: Timestamp,
) -> Map<String, Value> {
    let host = host(region);
    let session = signer.session.as_deref().map(|session| ("x-amz-security-token", session));
    let server = server.as_deref().map(|server| (SERVER_ID, server));
    let headers: Vec<_> = [("content-type", FORM)].into_iter().chain(session).chain(server).collect();
    let key = Key { id: &signer.key_id, secret: signer.secret_key.expose() };
    let scope = Scope { service: SERVICE, region, host: &host };
    let body_sha256 = &aws_signature::hash(BODY.as_bytes());
    let request = Unsigned { method: "POST", path: "/", query: "", headers: &headers, body_sha256 };
    let now_ms = u64::try_from(now.as_millisecond()).unwrap_or_default();
    let headers = aws_signature::sign(&key, scope, request, now_ms).unwrap_or_default();
    let headers: Map<String, Value> =
        headers.into_iter().map(|(name, value)| (name, value.as_str().into())).collect();
    Map::from_iter([
        ("iam_http_request_method".to_owned(), json!("POST")),
        ("iam_request_url".to_owned(), json!(STANDARD.encode(format!("https://{host}/")))),
        ("iam_request_body".to_owned(), json!(STANDARD.encode(BODY))),
        ("iam_request_headers".to_owned(), json!(STANDARD.encode(Value::Object(headers).to_string()))),
    ])
}

fn host(region: &str) -> String {
    match region {
        REGION => "sts.amazonaws.com".to_owned(),
        _ if region.starts_with("cn-") => format!("sts.{region}.amazonaws.com.cn"),
        _ => format!("sts.{region}.amazonaws.com"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn build(option: &str, variables: &[(&str, &str)]) -> Result<Request, Failure> {
        let value = |name: &str| Some(option.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        let options = Options {
            role: value("role"),
            header_value: value("header_value"),
            region: value("region"),
            access_key_id: value("aws_access_key_id"),
            ..Options::default()
        };
        let find = |wanted: &str| variables.iter().find(|(name, _)| *name == wanted);
        request("aws", options, |name| find(name).map(|(_, value)| (*value).to_owned())).await
    }

    #[tokio::test]
    async fn missing_credentials_and_invalid_options_are_refused() {
        let key = [("AWS_ACCESS_KEY_ID", "AKIA"), ("AWS_SECRET_ACCESS_KEY", "canary")];
        assert!(build("region=auto", &key).await.is_ok());
        let elsewhere = [key[0], key[1], ("AWS_REGION", "evil.example/")];
        for (data, variables, expect) in [
            ("role=app", &key[..1], "AWS_SECRET_ACCESS_KEY"),
            ("aws_access_key_id=AKIA", &[][..], "AWS_ACCESS_KEY_ID"),
            ("region=evil.example/", &key[..], "region"),
            ("region=auto", &elsewhere[..], "region"),
            ("header_value=a b", &key[..], "header_value"),
        ] {
            let failure = build(data, variables).await.err().expect("it is refused");
            let message = failure.to_string();
            assert!(failure.code() == 1 && message.contains(expect), "{data}: {message}");
            assert!(!message.contains("canary"), "{message}");
        }
    }

    #[test]
    fn each_partition_has_its_own_sts() {
        for (region, expect) in [
            (REGION, "sts.amazonaws.com"),
            ("eu-central-1", "sts.eu-central-1.amazonaws.com"),
            ("cn-north-1", "sts.cn-north-1.amazonaws.com.cn"),
        ] {
            assert_eq!(host(region), expect);
        }
    }
}
