//! A receiver: where its messages go, in which form, and with which headers.

use std::collections::BTreeMap;

use conclave_api::system::WebhookKey;
use conclave_kernel::credential::Maker;
use conclave_kernel::{Context, Error, Reply};
use conclave_schema::payload::Payload;
use conclave_schema::{Invalid, Object, OneOf, Request};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zeroize::Zeroizing;

use super::format::is_retired_connector;
use super::{Format, Subscription, Topic};
use crate::alert::{Webhook, WebhookRequest};

const AUTHORIZATION: &str = "authorization";
const HEADERS_MAX: usize = 16;
/// Maximum size of all names and values of a receiver's headers.
const HEADERS_BYTES_MAX: usize = 8 * 1024;
/// The headers that frame a request, choose its server, or sign it.
const OWN_HEADERS: &str = "connection content-length content-type expect host keep-alive proxy-authorization \
    proxy-connection te trailer transfer-encoding upgrade webhook-id webhook-signature webhook-timestamp";
const REF_BYTES_MAX: usize = 255;

/// The values of headers, by their names in lower case.
type Headers = BTreeMap<String, Zeroizing<String>>;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    pub webhook: Webhook,
    pub format: Format,
    pub topics: Vec<Topic>,
    /// Set if and only if the topics include [`Topic::Changes`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<Subscription>,
    /// Stored only since storage format 11, like the fields below.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: Headers,
    /// The branch or tag of the GitHub workflow that the URL names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) git_ref: Option<String>,
    /// The ID of the project whose maintainers manage this receiver, or `None` if administrators do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project_id: Option<String>,
}

/// The form of a receiver's requests.
#[derive(Request)]
pub struct DeliveryRequest {
    /// The format of messages. Default: that of the chat service or the GitHub API that the URL names, or else `json`.
    format: Option<OneOf<Format>>,
    /// All further headers of each request, as an object or as lines of `Name: value`. They are never shown.
    #[api(secret, with = parse_headers)]
    headers: Option<Headers>,
    /// A token to send as `Authorization: Bearer`. It is never shown.
    token: Option<Zeroizing<String>>,
    /// The branch or tag on which to start the GitHub workflow that the URL names.
    #[api(rename = "ref", bytes_max = REF_BYTES_MAX)]
    git_ref: Option<String>,
}

/// The two endpoints by which GitHub starts workflows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dispatch {
    Repository,
    Workflow,
}

impl Dispatch {
    /// Recognises an endpoint by its path, because GitHub Enterprise has any host.
    fn of_url(url: &str) -> Option<Self> {
        let url = url::Url::parse(url).ok()?;
        match Vec::from_iter(url.path_segments()?)[..] {
            [.., "repos", _, _, "dispatches"] => Some(Self::Repository),
            [.., "repos", _, _, "actions", "workflows", _, "dispatches"] => Some(Self::Workflow),
            _ => None,
        }
    }
}

impl Receiver {
    /// Returns a receiver of one topic, which gets JSON without further headers.
    pub(crate) fn plain(webhook: Webhook, topic: Topic) -> Self {
        Self {
            webhook,
            format: Format::Json,
            topics: vec![topic],
            subscription: None,
            headers: Headers::new(),
            git_ref: None,
            project_id: None,
        }
    }

    /// Whether a message starts an action, and is therefore sent only when the values of an environment have
    /// changed.
    pub fn is_deploy_hook(&self) -> bool {
        let names_environments =
            self.subscription.as_ref().is_some_and(Subscription::names_only_environments);
        self.project_id.is_some() || (self.is_program_for_changes() && names_environments)
    }

    /// Whether the receiver is no chat, and takes only changes. It may then answer only when it has deployed them.
    pub fn is_program_for_changes(&self) -> bool {
        matches!(self.format, Format::Json | Format::Github) && self.topics == [Topic::Changes]
    }

    /// Returns the receiver as the payloads configure it, and the reply. The caller sets what it receives. Fields
    /// that the body omits keep their values, and `further_fields` are left to the caller.
    pub fn configured(
        ctx: &mut Context<'_>,
        caller: &Maker,
        before: Option<&Self>,
        (webhook_fields, delivery_fields): (Payload<'_, WebhookRequest>, Payload<'_, DeliveryRequest>),
        further_fields: &[&str],
    ) -> Result<(Self, Reply<WebhookKey>), Error> {
        let known = [&["format", "headers", "token", "ref"], further_fields].concat();
        let earlier_webhook = before.map(|before| before.webhook.clone());
        let (webhook, reply) = Webhook::configured(ctx, caller, earlier_webhook, webhook_fields, &known)?;
        let request = delivery_fields.parse()?;

        let format = match request.format {
            Some(format) => format.known().ok_or_else(|| {
                Error::invalid("format must be json, github, slack, teams, discord or google-chat")
            })?,
            None => default_format(before, &webhook),
        };
        let headers = changed_headers(before, &webhook, request.headers, request.token)?;
        let git_ref = if format == Format::Github {
            checked_ref(&webhook, &headers, request.git_ref, before)?
        } else if request.git_ref.is_some() {
            return Err(Error::invalid("ref applies only to the URL of a GitHub workflow: leave it out"));
        } else {
            None
        };

        // Neither chats nor GitHub check signatures, so a generated key is returned only for the format `json`.
        let mut reply = if format == Format::Json { reply } else { Reply::no_content() };
        if is_retired_connector(&webhook.host()) {
            let warning =
                "Microsoft has retired the connectors at webhook.office.com: use the URL of a Teams workflow";
            reply.warnings.push(warning.to_owned());
            reply.show_warnings();
        }
        // The format `github` always has a header.
        reply.needs_newest_format = !headers.is_empty();
        Ok((Self { format, headers, git_ref, ..Self::plain(webhook, Topic::Changes) }, reply))
    }
}

fn default_format(before: Option<&Receiver>, webhook: &Webhook) -> Format {
    if let Some(before) = before
        && before.webhook.url == webhook.url
    {
        return before.format;
    }
    if Dispatch::of_url(&webhook.url).is_some() {
        return Format::Github;
    }
    match before {
        Some(before) if before.webhook.host() == webhook.host() && before.format != Format::Github => {
            before.format
        }
        _ => Format::of_host(&webhook.host()).unwrap_or(Format::Json),
    }
}

/// Checks the settings of the format `github`, and returns the ref if the URL names a workflow.
fn checked_ref(
    webhook: &Webhook,
    headers: &Headers,
    given: Option<String>,
    before: Option<&Receiver>,
) -> Result<Option<String>, Error> {
    if !headers.contains_key(AUTHORIZATION) {
        return Err(Error::invalid("GitHub needs a token: add token=@FILE, or token=- to be asked for it"));
    }
    match Dispatch::of_url(&webhook.url) {
        Some(Dispatch::Workflow) => match given.or_else(|| before?.git_ref.clone()) {
            Some(git_ref) if !git_ref.is_empty() => Ok(Some(git_ref)),
            _ => {
                Err(Error::invalid("a workflow needs the branch or tag to run on: add ref=main, for example"))
            }
        },
        Some(Dispatch::Repository) if given.is_none() => Ok(None),
        Some(Dispatch::Repository) => {
            Err(Error::invalid("a repository_dispatch always runs on the default branch: leave out ref"))
        }
        None => Err(Error::invalid(
            "for GitHub, url must end in /repos/OWNER/REPO/actions/workflows/FILE/dispatches or \
             /repos/OWNER/REPO/dispatches",
        )),
    }
}

/// Returns the headers after a request that has given `all` of them, a `token`, both or neither.
fn changed_headers(
    before: Option<&Receiver>,
    webhook: &Webhook,
    all: Option<Headers>,
    token: Option<Zeroizing<String>>,
) -> Result<Headers, Error> {
    let mut headers = match (all, before) {
        (Some(all), _) => all,
        (None, None) => Headers::new(),
        (None, Some(before)) => {
            let mut kept = before.headers.clone();
            kept.retain(|name, _| name != AUTHORIZATION || token.is_none());

            // A caller who may change the destination could otherwise read the headers at a server of their own.
            let is_moved =
                before.webhook.url != webhook.url || before.webhook.authorities != webhook.authorities;
            if is_moved && !kept.is_empty() {
                return Err(Error::invalid(
                    "a new url or ca_cert needs the token and the headers again. An empty headers= removes them",
                ));
            }
            kept
        }
    };
    if let Some(token) = token {
        if token.trim().is_empty() {
            return Err(Error::invalid("token is empty. To remove it, give an empty headers="));
        }
        headers.insert(AUTHORIZATION.to_owned(), format!("Bearer {}", token.trim()).into());
    }

    // No message here repeats a name, because a mistyped line may have a value in its place.
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if headers.len() > HEADERS_MAX || bytes > HEADERS_BYTES_MAX {
        return Err(Error::invalid(format!(
            "a receiver has at most {HEADERS_MAX} headers, of {HEADERS_BYTES_MAX} bytes in all"
        )));
    }
    if let Some(own) = OWN_HEADERS.split(' ').find(|own| headers.contains_key(*own)) {
        return Err(Error::invalid(format!("the header {own} cannot be set: leave it out")));
    }
    if !headers.iter().all(|(name, value)| is_header(name, value)) {
        return Err(Error::invalid(
            "a header's name has only letters, digits, - and _, and its value is one line of ASCII",
        ));
    }
    Ok(headers)
}

fn is_header(name: &str, value: &str) -> bool {
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_value = value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    is_name && is_value && !name.is_empty() && !value.is_empty()
}

/// Reads an object, a text with one header on each line, or a list of such texts. Commas separate nothing, because
/// values have them.
fn parse_headers(body: &Object, name: &str) -> Result<Option<Headers>, Invalid> {
    let malformed = || Invalid::new(format!("{name} must be an object of strings, or lines of Name: value"));
    let mut pairs = Vec::new();
    match body.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Object(members)) => {
            for (name, value) in members {
                pairs.push((name.as_str(), value.as_str().ok_or_else(malformed)?));
            }
        }
        Some(given) => {
            for text in given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice) {
                for line in
                    text.as_str().ok_or_else(malformed)?.lines().filter(|line| !line.trim().is_empty())
                {
                    pairs.push(line.split_once([':', '=']).ok_or_else(malformed)?);
                }
            }
        }
    }

    let mut headers = Headers::new();
    for (header, value) in pairs {
        if headers.insert(header.trim().to_ascii_lowercase(), value.trim().to_owned().into()).is_some() {
            return Err(Invalid::new(format!("{name} has a header twice: join its values with a comma")));
        }
    }
    Ok(Some(headers))
}
