//! The login with AWS credentials: a signed `GetCallerIdentity` request for AWS's STS, which the
//! server forwards. The signed request is valid for 15 minutes, and for nothing else.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_api::auth::{AwsLogin, AwsRequestMethod, AwsSignedRequest};
use conclave_client::Request;
use conclave_cloud::Variables;
use conclave_cloud::aws::{self, Chain, Credentials};
use conclave_proto::aws_signature::{self, Scope, Unsigned};
use conclave_schema::Either;
use serde_json::{Map, Value};

use crate::failure::Failure;

const SERVICE: &str = "sts";
const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";
const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
/// The signed header that names the intended server, so that the request cannot be replayed to another server.
const SERVER_ID: &str = "x-vault-aws-iam-server-id";
/// The value of `region` that takes the region from the environment.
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

/// Builds the login request. Without a key in `options`, it is signed with this machine's credentials.
pub async fn request(mount: &str, options: Options) -> Result<Request, Failure> {
    request_in(mount, options, Variables::of_process()).await
}

async fn request_in(mount: &str, mut options: Options, variables: Variables) -> Result<Request, Failure> {
    let chain =
        Chain::new(aws::Options { keys: own_keys(&mut options)?, ..aws::Options::default() }, variables);
    // The default is the region of the global endpoint, which servers use unless they are configured otherwise.
    let region = aws::checked_region(match options.region.take() {
        Some(region) if region == AUTO => chain.region().await,
        region => region,
    })?;

    let server = options.header_value.take();
    if server.as_ref().is_some_and(|server| !server.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(Failure::usage(
            "header_value must consist of printable ASCII characters, without spaces",
        ));
    }

    let signed = signed_request(&chain.credentials().await?, &region, server);
    let login = AwsLogin { role: Some(options.role.unwrap_or_default()), signed };
    Ok(Request::put(format!("auth/{mount}/login"), login.to_body()))
}

/// Takes the access key that the user has given out of `options`. Returns `None` if there is none.
fn own_keys(options: &mut Options) -> Result<Option<Credentials>, Failure> {
    match (options.access_key_id.take(), options.secret_access_key.take(), options.session_token.take()) {
        (Some(key_id), Some(secret_key), session) => Ok(Some(Credentials::new(key_id, secret_key, session))),
        (None, None, None) => Ok(None),
        (None, None, Some(_)) => {
            Err(Failure::usage("aws_security_token requires aws_access_key_id and aws_secret_access_key"))
        }
        // Half of a key is an error, because falling back to the environment could log in as another identity.
        _ => Err(Failure::usage(
            "aws_access_key_id and aws_secret_access_key must be given together; without both, \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are used",
        )),
    }
}

/// Signs a `GetCallerIdentity` request, and returns it as the fields of a login.
fn signed_request(credentials: &Credentials, region: &str, server: Option<String>) -> AwsSignedRequest {
    let host = aws::sts_host(region);
    let server = server.as_deref().map(|server| (SERVER_ID, server));
    let headers: Vec<_> = [("content-type", FORM)].into_iter().chain(server).collect();
    let body_sha256 = &aws_signature::hash(BODY.as_bytes());
    let request = Unsigned { method: "POST", path: "/", query: "", headers: &headers, body_sha256 };
    let headers = credentials.sign(Scope { service: SERVICE, region, host: &host }, request);
    let headers: Map<String, Value> =
        headers.into_iter().map(|(name, value)| (name, value.as_str().into())).collect();

    AwsSignedRequest {
        iam_http_request_method: AwsRequestMethod::Post.into(),
        iam_request_url: STANDARD.encode(format!("https://{host}/")),
        iam_request_body: STANDARD.encode(BODY),
        iam_request_headers: Either::Right(STANDARD.encode(Value::Object(headers).to_string())),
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
        request_in("aws", options, Variables::only(variables)).await
    }

    #[tokio::test]
    async fn missing_credentials_and_invalid_options_are_refused() {
        let key = [("AWS_ACCESS_KEY_ID", "AKIA"), ("AWS_SECRET_ACCESS_KEY", "canary")];
        assert!(build("region=auto", &key).await.is_ok());
        let elsewhere = [key[0], key[1], ("AWS_REGION", "evil.example/")];
        for (data, variables, expect) in [
            ("role=app", &[][..], "no AWS credentials"),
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
}
