//! Fetches groups from Microsoft Graph, because Entra ID leaves them out of the tokens of users who have
//! more than 200.

use conclave_kernel::Error;
use conclave_kernel::external_call::{ExternalRequest, Halt, Task};
use serde_json::Value;

use super::{Settings, Subject, parse_response, percent_encode};
use crate::jwt::claims::{find, is_distributed};
use crate::platform::is_trustworthy;

const GRAPH: &str = "https://graph.microsoft.com";
/// The URLs of the retired Azure AD Graph, which tokens still name, each with its replacement in Microsoft
/// Graph.
const SUCCESSORS: [(&str, &str); 3] = [
    ("https://graph.windows.net/", GRAPH),
    ("https://graph.microsoftazure.us/", "https://graph.microsoft.us"),
    ("https://graph.chinacloudapi.cn/", "https://microsoftgraph.chinacloudapi.cn"),
];

/// Fetches the IDs of the user's groups, including nested ones. Returns `None` if the groups should be read
/// from the token instead.
pub fn groups(
    settings: &Settings,
    subject: &Subject<'_>,
    claims: &Value,
    claim: &str,
) -> Result<Option<Vec<String>>, Halt> {
    let is_left_out = find(claims, claim).is_none() && is_distributed(claim, claims);
    if !settings.fetch_groups && !is_left_out {
        return Ok(None);
    }

    let refuse = |cause: &str| Error::invalid(format!("failed to fetch groups: {cause}"));
    if subject.access_token.is_empty() {
        return Err(refuse("the login has no access token: send distributed_claim_access_token").into());
    }

    // Prefer the source that the token names for the groups. Otherwise ask for the groups of the token's
    // user.
    let api = |default_url: &'static str| {
        if settings.api_url.is_empty() { default_url } else { settings.api_url.as_str() }
    };
    let source = claims["_claim_names"][claim].as_str().map(|name| &claims["_claim_sources"][name]);
    let url = match (source.and_then(|source| source["endpoint"].as_str()), claims["oid"].as_str()) {
        (Some(url), _) => SUCCESSORS
            .into_iter()
            .find_map(|(old, new)| Some(format!("{}/v1.0/{}", api(new), url.strip_prefix(old)?)))
            .unwrap_or_else(|| url.to_owned()),
        // Name the user instead of using `me`, because a client could send somebody else's access token.
        (None, Some(id)) => format!("{}/v1.0/users/{}/getMemberObjects", api(GRAPH), percent_encode(id)),
        (None, None) if subject.is_token_from_provider => format!("{}/v1.0/me/getMemberObjects", api(GRAPH)),
        (None, None) => return Err(refuse("the token has no claim \"oid\"").into()),
    };
    if !is_trustworthy(&url) {
        return Err(refuse("the token names a source of groups that is not an https URL").into());
    }

    let task = Task::Query(br#"{"securityEnabledOnly":false}"#.to_vec().into());
    let request =
        ExternalRequest::new(&url, subject.authorities, task).with_header("content-type", "application/json");
    let outcome = subject.responses.outcome(request.with_bearer_token(subject.access_token))?;
    let remedy = "the application needs the permission User.Read, and the role needs the scope profile";
    let ids = serde_json::from_value(parse_response(outcome, "Microsoft Graph", remedy)?["value"].take());
    Ok(Some(ids.map_err(|_| refuse("the answer of Microsoft Graph has no list"))?))
}
