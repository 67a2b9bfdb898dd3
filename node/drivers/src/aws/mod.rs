//! A session with AWS's IAM or STS, by their query APIs. The system's URL is JSON with `service`, `region` and `endpoint`.
//!
//! ```text
//! call FORM            one request
//! group NAME           the policies of a group: `PolicyArn` and `PolicyDocument`
//! delete-user NAME     with all that the user has, which is access first
//! delete-new-user NAME the same, for one who is so new that IAM may not know them everywhere
//! try-key              waits until the session's own key is accepted
//! delete-key ID        another key of the session's user
//! ```
//!
//! Each statement is answered with [`xml::Leaves`], as JSON.

pub mod xml;

use std::time::Duration;

use conclave_cloud::Variables;
use conclave_cloud::aws::{self, Chain, Credentials, Options};
use conclave_cloud::http::authority;
use conclave_kernel::external_change::ExternalSystem;
use conclave_proto::aws_signature::{self, Scope, Unsigned};
use futures::future::BoxFuture;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use self::xml::Leaves;
use crate::executor::{CHANGE_MAX, ChangeError};
use crate::login::LoginError;
use crate::outbound::{ANSWER_BYTES_MAX, Outbound, OutboundError, Settings, Trust};
use crate::session::Session;

const GONE: &str = "NoSuchEntity";
const DENIED: &str = "AccessDenied";
/// The codes for a key that AWS does not know, or not yet.
const KEY_REFUSED: [&str; 2] = ["InvalidClientTokenId", "SignatureDoesNotMatch"];
/// Pause before something is asked again: IAM takes seconds until a change is seen everywhere.
const PAUSE: Duration = Duration::from_millis(500);
/// What is left of the time when waiting ends, so that the last answer is told and not a timeout.
const TIME_KEPT: Duration = Duration::from_secs(3);
const RETRIES_DEFAULT: u64 = 3;
/// More than IAM lets a user or group have of anything, so that no list has pages.
const ALL_ITEMS: (&str, &str) = ("MaxItems", "1000");
const MESSAGE_CHARS_MAX: usize = 500;

/// Something that a user has: the action that lists it, its element there, and the action that removes it with its parameter.
type Possession = (&'static str, &'static str, &'static str, &'static str);

/// All that gives a user access. Groups and policies that deny go after the keys.
const ACCESS: &[Possession] = &[
    ("ListAccessKeys", "AccessKeyId", "DeleteAccessKey", "AccessKeyId"),
    ("ListAttachedUserPolicies", "PolicyArn", "DetachUserPolicy", "PolicyArn"),
    ("ListUserPolicies", "member", "DeleteUserPolicy", "PolicyName"),
    ("ListGroupsForUser", "GroupName", "RemoveUserFromGroup", "GroupName"),
];
/// What users may have given themselves. It needs more rights, so it is only looked for if it keeps the user from being deleted.
const OTHER_CREDENTIALS: &[Possession] = &[
    ("ListMFADevices", "SerialNumber", "DeactivateMFADevice", "SerialNumber"),
    ("ListSSHPublicKeys", "SSHPublicKeyId", "DeleteSSHPublicKey", "SSHPublicKeyId"),
    ("ListSigningCertificates", "CertificateId", "DeleteSigningCertificate", "CertificateId"),
    (
        "ListServiceSpecificCredentials",
        "ServiceSpecificCredentialId",
        "DeleteServiceSpecificCredential",
        "ServiceSpecificCredentialId",
    ),
];

pub struct Aws {
    outbound: Outbound,
    chain: Chain,
    service: String,
    region: String,
    url: Url,
    /// How often a request is repeated that AWS has throttled.
    retries: u64,
}

/// A request that failed.
struct Fault {
    /// AWS's; empty if it gave none.
    code: String,
    error: ChangeError,
}

impl<T: Into<String>> From<T> for Fault {
    fn from(message: T) -> Self {
        Self { code: String::new(), error: message.into().into() }
    }
}

/// The endpoint of a service, and the region that requests to it are signed for.
fn place(service: &str, region: String, given: Option<String>) -> (String, String) {
    let global = |host: &str, region: &str| (format!("https://{host}"), region.to_owned());
    match given {
        Some(endpoint) => (endpoint, region),
        None if service == "sts" => global(&aws::sts_host(&region), &region),
        None if region.starts_with("cn-") => global("iam.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        None if region.starts_with("us-gov-") => global("iam.us-gov.amazonaws.com", "us-gov-west-1"),
        None => global("iam.amazonaws.com", aws::REGION_DEFAULT),
    }
}

fn texts<'l>(leaves: &'l Leaves, name: &str) -> impl Iterator<Item = &'l str> + use<'l> {
    leaves.get(name).into_iter().flatten().map(|text| text.as_str())
}

/// Whether there is time for a pause and another request, after which the pause is over.
async fn paused(deadline: Instant) -> bool {
    let has_time = Instant::now() + PAUSE + TIME_KEPT < deadline;
    if has_time {
        tokio::time::sleep(PAUSE).await;
    }
    has_time
}

impl Aws {
    pub async fn open(system: &ExternalSystem) -> Result<Self, LoginError> {
        let settings: Value = serde_json::from_str(&system.url).unwrap_or_default();
        let setting = |name: &str| settings[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let (variables, service) = (Variables::of_process(), setting("service").unwrap_or_default());
        let region = aws::checked_region(setting("region").or_else(|| aws::region_of(&variables)));
        let given = setting("endpoint").or_else(|| aws::endpoint(&service.to_uppercase(), &variables));
        let (endpoint, region) = place(&service, region.map_err(|error| error.to_string())?, given);
        let url = Url::parse(&endpoint).map_err(|_| format!("the endpoint of {service} is not a URL"))?;
        let trust = if url.scheme() == "https" { Trust::System } else { Trust::Nobody };
        let outbound = Outbound::new(&Settings { trust, limit: CHANGE_MAX, redirects_max: 0 });
        let outbound = outbound.map_err(|error| error.to_string())?;
        // Any answer will do. Without one, it is certain that nothing was changed.
        let reached =
            outbound.send(Method::HEAD, url.as_str(), HeaderMap::new(), Vec::new(), ANSWER_BYTES_MAX);
        reached.await.map_err(|error| format!("{service} at {}: {error}", authority(&url)))?;
        let keys = (!system.username.is_empty())
            .then(|| Credentials::new(system.username.clone(), system.password.to_string(), None));
        let chain = Chain::new(Options { keys, ..Options::default() }, variables);
        let retries = settings["max_retries"].as_u64().unwrap_or(RETRIES_DEFAULT);
        Ok(Self { outbound, chain, service, region, url, retries })
    }

    async fn post(&self, action: &str, form: &str) -> Result<Leaves, Fault> {
        let credentials = self.chain.credentials().await.map_err(|error| error.to_string())?;
        let scope = Scope { service: &self.service, region: &self.region, host: authority(&self.url) };
        let unsigned = Unsigned {
            method: "POST",
            path: self.url.path(),
            query: "",
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body_sha256: &aws_signature::hash(form.as_bytes()),
        };
        let mut headers = HeaderMap::new();
        for (name, value) in credentials.sign(scope, unsigned) {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_str(&value).ok());
            let (name, mut value) = header.ok_or("the access key has characters that cannot be sent")?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        let unanswered = |error: OutboundError| Fault {
            code: String::new(),
            error: ChangeError::new(format!("{action}: {error}"), true),
        };
        let sending =
            self.outbound.send(Method::POST, self.url.as_str(), headers, form.into(), ANSWER_BYTES_MAX);
        let response = sending.await.map_err(unanswered)?;
        let (status, is_success) = (response.status, response.is_success());
        let body = Zeroizing::new(String::from_utf8(response.body).unwrap_or_default());
        let leaves = xml::leaves(&body);
        if is_success && body.contains(&format!("<{action}Response")) {
            return Ok(leaves);
        }
        let first = |name| texts(&leaves, name).next().unwrap_or_default().chars().take(MESSAGE_CHARS_MAX);
        let code: String = first("Code").collect();
        let is_login_refused = KEY_REFUSED.contains(&code.as_str());
        let message = match code.as_str() {
            "" => format!("{action}: the answer is not one of AWS (status {status})"),
            // The message may repeat the request, with its session token.
            _ if is_login_refused => format!("{action}: {code}: the access key or its secret is wrong"),
            _ => format!("{action}: {code}: {}", first("Message").collect::<String>()),
        };
        let is_unanswered = is_success || status >= 500;
        Err(Fault { code, error: ChangeError { message, is_unanswered, is_login_refused } })
    }

    /// `form` begins with the action.
    async fn send(&self, form: &str, deadline: Instant) -> Result<Leaves, Fault> {
        let action = form.split('&').next().unwrap_or_default().trim_start_matches("Action=");
        let version = if self.service == "sts" { "2011-06-15" } else { "2010-05-08" };
        // As AWS's own libraries write a space in a form.
        let form = format!("{form}&Version={version}").replace("%20", "+");
        let mut retries = 0..self.retries;
        loop {
            if Instant::now() >= deadline {
                return Err("there was no time left for it".into());
            }
            match self.post(action, &form).await {
                Err(fault)
                    if fault.code == "Throttling" && retries.next().is_some() && paused(deadline).await => {}
                answered => return answered,
            }
        }
    }

    async fn ask(
        &self,
        action: &str,
        parameters: &[(&str, &str)],
        deadline: Instant,
    ) -> Result<Leaves, Fault> {
        self.send(&format!("Action={action}&{}", aws_signature::query(parameters)), deadline).await
    }

    /// As [`Aws::ask`], with a key that may be too new to be known.
    async fn ask_patiently(
        &self,
        action: &str,
        parameter: (&str, &str),
        deadline: Instant,
    ) -> Result<Leaves, Fault> {
        loop {
            match self.ask(action, &[parameter], deadline).await {
                Err(fault) if fault.error.is_login_refused && paused(deadline).await => {}
                answered => return answered,
            }
        }
    }

    async fn group(&self, name: &str, deadline: Instant) -> Result<Leaves, Fault> {
        let group = ("GroupName", name);
        let mut found = self.ask("ListAttachedGroupPolicies", &[group, ALL_ITEMS], deadline).await?;
        let inline = self.ask("ListGroupPolicies", &[group, ALL_ITEMS], deadline).await?;
        for policy in texts(&inline, "member") {
            let mut told = self.ask("GetGroupPolicy", &[group, ("PolicyName", policy)], deadline).await?;
            let document =
                told.remove("PolicyDocument").ok_or("GetGroupPolicy: the answer has no document")?;
            found.entry("PolicyDocument".to_owned()).or_default().extend(document);
        }
        Ok(found)
    }

    async fn remove(&self, user: &str, possession: &Possession, deadline: Instant) -> Result<(), Fault> {
        let (user, &(list, element, action, parameter)) = (("UserName", user), possession);
        let listed = self.ask(list, &[user, ALL_ITEMS], deadline).await?;
        for item in texts(&listed, element) {
            match self.ask(action, &[user, (parameter, item)], deadline).await {
                Err(fault) if fault.code != GONE => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }

    async fn delete_user(&self, name: &str, deadline: Instant) -> Result<(), Fault> {
        let user = [("UserName", name)];
        for possession in ACCESS {
            self.remove(name, possession, deadline).await?;
        }
        match self.ask("DeleteUser", &user, deadline).await {
            Err(fault) if fault.code == "DeleteConflict" => {
                // What fails here shows in the second attempt.
                let _tried = self.ask("DeleteLoginProfile", &user, deadline).await;
                for possession in OTHER_CREDENTIALS {
                    let _tried = self.remove(name, possession, deadline).await;
                }
                self.ask("DeleteUser", &user, deadline).await?
            }
            deleted => deleted?,
        };
        loop {
            match self.ask("ListAccessKeys", &user, deadline).await {
                // A user who is gone has no path any more, so a policy that names the path no longer matches.
                Err(fault) if [GONE, DENIED].contains(&fault.code.as_str()) => return Ok(()),
                Err(fault) => return Err(fault),
                Ok(_) if paused(deadline).await => {}
                Ok(_) => return Err("the user was deleted, and IAM still shows them".into()),
            }
        }
    }

    async fn delete_key(&self, id: &str, deadline: Instant) -> Result<(), Fault> {
        match self.ask_patiently("DeleteAccessKey", ("AccessKeyId", id), deadline).await {
            Err(fault) if fault.code != GONE => return Err(fault),
            _ => {}
        }
        while texts(&self.ask_patiently("ListAccessKeys", ALL_ITEMS, deadline).await?, "AccessKeyId")
            .any(|key| key == id)
        {
            if !paused(deadline).await {
                return Err("the key was deleted, and IAM still shows it".into());
            }
        }
        Ok(())
    }

    async fn carry_out(&self, statement: &str, deadline: Instant) -> Result<Leaves, Fault> {
        let (verb, rest) = statement.split_once(' ').unwrap_or((statement, ""));
        match verb {
            "call" => self.send(rest, deadline).await,
            "group" => self.group(rest, deadline).await,
            "try-key" => self.ask_patiently("ListAccessKeys", ALL_ITEMS, deadline).await,
            "delete-key" => self.delete_key(rest, deadline).await.map(|()| Leaves::new()),
            "delete-user" | "delete-new-user" => match self.delete_user(rest, deadline).await {
                Err(fault) if fault.code != GONE => Err(fault),
                Err(_) if verb == "delete-new-user" => {
                    Err("IAM does not show the user, who may be too new for that".into())
                }
                _ => Ok(Leaves::new()),
            },
            _ => Err("the statement is not known".into()),
        }
    }
}

impl Session for Aws {
    fn is_open(&self) -> bool {
        true
    }

    fn call<'a>(
        &'a mut self,
        statement: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, ChangeError>> {
        Box::pin(async move {
            let leaves = self.carry_out(statement, deadline).await.map_err(|fault| fault.error)?;
            Ok(Zeroizing::new(serde_json::to_string(&leaves).expect("texts always become JSON")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iam_is_global_in_each_partition_and_sts_is_regional() {
        for (service, region, given, endpoint, signed_for) in [
            ("iam", "eu-west-1", None, "https://iam.amazonaws.com", "us-east-1"),
            ("iam", "cn-northwest-1", None, "https://iam.cn-north-1.amazonaws.com.cn", "cn-north-1"),
            ("iam", "us-gov-east-1", None, "https://iam.us-gov.amazonaws.com", "us-gov-west-1"),
            ("iam", "eu-west-1", Some("https://iam.example"), "https://iam.example", "eu-west-1"),
            ("sts", "eu-west-1", None, "https://sts.eu-west-1.amazonaws.com", "eu-west-1"),
        ] {
            let found = place(service, region.to_owned(), given.map(str::to_owned));
            assert_eq!(found, (endpoint.to_owned(), signed_for.to_owned()));
        }
    }
}
