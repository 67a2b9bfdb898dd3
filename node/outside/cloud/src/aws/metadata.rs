//! The credentials that AWS hands to a container (ECS, EKS Pod Identity) or to an instance (IMDSv2).

use std::sync::atomic::{AtomicBool, Ordering};

use conclave_proto::secret::Secret;
use url::Url;

use super::Credentials;
use crate::cache::{Expiring, time};
use crate::http::{Answer, Request, below, code, is_loopback, plain_url};
use crate::{Error, Variables, read_file};

const INSTANCE: &str = "EC2's metadata service";
/// The hosts of ECS's and EKS's agents.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";

/// Whether the instance's metadata service has given credentials before. If so, its silence is an outage, and
/// not a sign that this machine is outside EC2.
static HAS_ROLE: AtomicBool = AtomicBool::new(false);

fn container_url(variables: &Variables) -> Result<Option<Url>, Error> {
    let (setting, text) = match (variables.get(RELATIVE_URI), variables.get(FULL_URI)) {
        (Some(path), _) => (RELATIVE_URI, format!("http://{}{path}", CONTAINER_HOSTS[0])),
        (None, Some(text)) => (FULL_URI, text),
        (None, None) => return Ok(None),
    };

    let url = plain_url(setting, &text)?;
    let is_agent = CONTAINER_HOSTS.contains(&url.host_str().unwrap_or_default());
    if url.scheme() == "https" || is_loopback(&url) || is_agent {
        return Ok(Some(url));
    }
    Err(Error::invalid(format!(
        "{setting} must begin with https://, unless it names this machine or the agent of ECS or EKS"
    )))
}

/// Fetches the container's credentials. Returns `None` if the variables name no endpoint.
pub async fn container_credentials(variables: &Variables) -> Result<Option<Expiring<Credentials>>, Error> {
    let Some(url) = container_url(variables)? else { return Ok(None) };
    let setting = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    let token = match variables.get(setting) {
        Some(file) => Some(read_file(setting, file).await?),
        None => variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Secret::new),
    };

    let mut request = Request::get("the container's endpoint for AWS credentials", url).for_metadata();
    if let Some(token) = token {
        request = request.header("authorization", token.expose());
    }
    parse_credentials(&request.send().await?).map(Some)
}

fn parse_credentials(answer: &Answer) -> Result<Expiring<Credentials>, Error> {
    match (answer.text("/AccessKeyId"), answer.text("/SecretAccessKey")) {
        (Some(key_id), Some(secret_key)) if answer.is_success() => Ok((
            Credentials::new(key_id, secret_key, answer.text("/Token")),
            time(answer.text("/Expiration")),
        )),
        _ => Err(answer.missing_error("credentials", answer.text("/Code").or_else(|| answer.text("/code")))),
    }
}

/// Fetches the credentials of the instance's role.
pub async fn instance_credentials(variables: &Variables) -> Result<Expiring<Credentials>, Error> {
    let session = Session::open(variables).await?;
    let roles = session.get("iam/security-credentials/").await?;
    if roles.status == 404 {
        return Err(Error::missing("the instance has no role"));
    }
    let role = roles.plain_if_success().and_then(|names| names.lines().next());
    let role = role.ok_or_else(|| roles.missing_error("role", None))?;

    let found = parse_credentials(&session.get(&format!("iam/security-credentials/{role}")).await?)?;
    HAS_ROLE.store(true, Ordering::Relaxed);
    Ok(found)
}

/// Returns the instance's region, or `None` if the metadata service does not tell it.
pub async fn region(variables: &Variables) -> Option<String> {
    let answer = Session::open(variables).await.ok()?.get("placement/region").await.ok()?;
    code(answer.plain_if_success().map(str::to_owned))
}

/// A session of IMDSv2. Version 1, which has no sessions, is never used.
struct Session {
    base: Url,
    token: Secret<String>,
}

impl Session {
    async fn open(variables: &Variables) -> Result<Self, Error> {
        if variables.is_true("AWS_EC2_METADATA_DISABLED") {
            return Err(Error::missing("AWS_EC2_METADATA_DISABLED is set"));
        }

        let setting = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        let mode = variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").unwrap_or_default();
        let usual = if mode.eq_ignore_ascii_case("ipv6") {
            "http://[fd00:ec2::254]"
        } else {
            "http://169.254.169.254"
        };
        let base = plain_url(setting, variables.get(setting).as_deref().unwrap_or(usual))?;

        let request = Request::get(INSTANCE, below(&base, ["latest", "api", "token"])).for_metadata_session();
        let answer = request.header("x-aws-ec2-metadata-token-ttl-seconds", "60").send().await;
        let token = answer.and_then(|answer| match answer.plain_if_success() {
            Some(token) => Ok(Secret::new(token.to_owned())),
            None => Err(answer.missing_error("session", None)),
        });

        match token {
            Ok(token) => Ok(Self { base, token }),
            Err(error) if HAS_ROLE.load(Ordering::Relaxed) => Err(error),
            Err(error) => Err(Error::missing(format!("{error}; a container needs a hop limit of 2"))),
        }
    }

    async fn get(&self, path: &str) -> Result<Answer, Error> {
        let url = below(&self.base, ["latest", "meta-data"].into_iter().chain(path.split('/')));
        Request::get(INSTANCE, url)
            .for_metadata()
            .header("x-aws-ec2-metadata-token", self.token.expose())
            .send()
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the URL is made: nothing is sent.
    #[test]
    fn a_containers_token_goes_in_clear_only_to_its_own_host() {
        for (name, value, is_allowed) in [
            (RELATIVE_URI, "/v2/credentials/1", true),
            (RELATIVE_URI, "@other.example/", false),
            (FULL_URI, "http://169.254.170.23/v1/credentials", true),
            (FULL_URI, "http://[fd00:ec2::23]/v1/credentials", true),
            (FULL_URI, "https://other.example/", true),
            (FULL_URI, "http://other.example/", false),
            (FULL_URI, "file:///a", false),
        ] {
            assert_eq!(container_url(&Variables::only(&[(name, value)])).is_ok(), is_allowed, "{value}");
        }
    }
}
