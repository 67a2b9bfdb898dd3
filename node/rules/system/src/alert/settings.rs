//! What operators have set: tuned rules, silences, and receivers.

use std::collections::BTreeMap;

use conclave_api::system::WebhookKey;
use conclave_kernel::credential::Maker;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kernel::{Barrier, Context, Error, Reply, View, stored, webhook};
use conclave_proto::log::Txn;
use conclave_schema::Request;
use conclave_schema::payload::Payload;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::Client;
use super::outbox::{ALERTS_WEBHOOK, REQUESTS_WEBHOOK, Receiver, Topic};
use super::rule::{Rule, Tuning};

/// Maximum length of the console's address. A link to it must leave room for the text in a chat's message.
const CONSOLE_URL_BYTES_MAX: usize = 300;

/// All settings, in one record: every node looks at it every second.
#[derive(Default, Serialize, Deserialize)]
pub struct Settings {
    /// The rules whose settings are not the defaults.
    #[serde(default)]
    pub(super) rules: BTreeMap<Rule, Tuning>,
    #[serde(default)]
    pub(super) silences: BTreeMap<String, Silence>,
    #[serde(default)]
    pub webhook: Option<Webhook>,
    /// The webhook that gets the access requests and change requests of projects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_webhook: Option<Webhook>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) named_receivers: BTreeMap<String, Receiver>,
    /// Releases up to 0.6.0 stored the settings and silences of some rules in this field and the next. `load` moves
    /// them into `rules` and `silences`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later_rules: BTreeMap<Rule, Tuning>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later_silences: BTreeMap<String, Silence>,
    #[serde(skip)]
    revision: u64,
}

#[derive(Request)]
pub struct WebhookRequest {
    /// Where messages are posted. A new webhook needs it.
    url: Option<String>,
    /// The CAs to trust for TLS to `url`, in PEM.
    ca_cert: Option<String>,
    /// The key that signs the requests. Default: the server makes one and returns it.
    secret_key: Option<Zeroizing<String>>,
    /// The address at which people open the console, for links in messages. Default: the leader's `api_addr`.
    console_url: Option<String>,
}

/// Where messages are posted to.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    pub url: String,
    /// The CAs that may have signed the receiver's certificate, as PEM. If empty, those of the node's system
    /// are trusted.
    pub authorities: String,
    pub secret_key: Zeroizing<String>,
    /// The scheme, host and port of links to the console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_url: Option<String>,
    /// Who has chosen the URL. Release 0.5 does not know this field, and drops it when it writes the settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Maker>,
}

impl Webhook {
    /// Returns the webhook as `payload` configures it, and the reply. Fields that the body omits keep their
    /// values. A generated key is in the reply, and is never shown again.
    pub(super) fn configured(
        ctx: &mut Context<'_>,
        caller: &Maker,
        before: Option<Self>,
        payload: Payload<'_, WebhookRequest>,
        further_fields: &[&str],
    ) -> Result<(Self, Reply<WebhookKey>), Error> {
        let known = [&["url", "ca_cert", "secret_key", "console_url"], further_fields].concat();
        if let Some(unknown) = payload.json().keys().find(|name| !known.contains(&name.as_str())) {
            return Err(Error::invalid(format!(
                "the webhook has no field {unknown:?}: it has {}",
                known.join(", ")
            )));
        }

        let request = payload.parse()?;
        let url = match request.url {
            Some(url) => webhook::checked_url(url.trim().to_owned())?,
            None => before.as_ref().map(|before| before.url.clone()).unwrap_or_default(),
        };
        if url.is_empty() {
            return Err(Error::invalid("url is missing: the address of the webhook"));
        }

        let authorities = request.ca_cert.map(webhook::checked_authorities).transpose()?;
        let authorities = authorities
            .or_else(|| before.as_ref().map(|before| before.authorities.clone()))
            .unwrap_or_default();

        let console_url = match request.console_url.as_deref().map(str::trim) {
            None => before.as_ref().and_then(|before| before.console_url.clone()),
            Some("") => None,
            Some(address) => Some(console_origin(address)?),
        };

        let maker = match &before {
            Some(before) if before.url == url => before.maker.clone(),
            _ => Some(caller.clone()),
        };

        let ignored_before = before.as_ref().and_then(|before| before.receiver().ignored_ca());
        let (secret_key, is_generated) = match (request.secret_key, before) {
            (Some(key), _) if !key.is_empty() => {
                webhook::key_bytes(&key)?;
                (key, false)
            }
            (None, Some(before)) => (before.secret_key, false),
            _ => (webhook::make_key(ctx.rng), true),
        };
        let mut reply = if is_generated {
            Reply::of(&WebhookKey { secret_key: secret_key.clone() })
        } else {
            Reply::no_content()
        };

        let webhook = Self { url, authorities, secret_key, console_url, maker };
        reply.warnings.extend(IgnoredCa::check(webhook.receiver().ignored_ca(), ignored_before)?);
        Ok((webhook, reply))
    }

    pub(super) fn host(&self) -> String {
        url::Url::parse(&self.url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
    }

    pub fn receiver(&self) -> webhook::Receiver<'_> {
        webhook::Receiver { url: &self.url, authorities: &self.authorities, secret_key: &self.secret_key }
    }
}

/// Reduces an address to its origin. The console is always at `/ui/`, so the address of any of its pages will
/// do.
fn console_origin(address: &str) -> Result<String, Error> {
    url::Url::parse(address)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .map(|url| url.origin().ascii_serialization())
        .filter(|origin| origin.len() <= CONSOLE_URL_BYTES_MAX)
        .ok_or_else(|| Error::invalid("console_url must be a URL such as https://conclave.example:8200"))
}

/// Suppresses alerts for the requests that it covers, until it ends. An empty field covers everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub rule: Option<Rule>,
    pub entity_id: String,
    pub accessor: String,
    /// The path that is covered, with all paths below it.
    pub path: String,
    pub comment: String,
    /// Unix milliseconds of the cluster's time.
    pub ends_ms: u64,
}

impl Silence {
    fn covers(&self, rule: Rule, client: &Client, path: &str) -> bool {
        let is_at = |rest: &str| rest.is_empty() || rest.starts_with('/') || self.path.ends_with('/');
        self.rule.is_none_or(|own| own == rule)
            && (self.entity_id.is_empty() || self.entity_id == client.entity_id)
            && (self.accessor.is_empty() || self.accessor == client.accessor)
            && (self.path.is_empty() || path.strip_prefix(self.path.as_str()).is_some_and(is_at))
    }
}

fn record_key() -> Vec<u8> {
    plain_key(Kind::AlertSettings)
}

impl Settings {
    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`]: the settings cannot be read.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Self, Error> {
        let found = stored::load::<Self>(view, barrier, &record_key(), 0)?;
        let mut settings =
            found.map(|found| Self { revision: found.revision, ..found.value }).unwrap_or_default();
        settings.rules.append(&mut settings.later_rules);
        settings.silences.append(&mut settings.later_silences);
        Ok(settings)
    }

    /// Whether these settings are still those of the state.
    pub fn is_current(&self, view: &dyn View) -> Result<bool, Error> {
        Ok(view.stamp(&record_key())?.map_or(0, |stamp| stamp.revision) == self.revision)
    }

    pub fn require_unchanged(&self, txn: &mut Txn) {
        txn.require(record_key(), self.revision);
    }

    pub(super) fn plan_save(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        self.require_unchanged(&mut txn);
        stored::put(ctx, &mut txn, &record_key(), "alerts", self, 0)?;
        Ok(txn)
    }

    /// Returns all receivers: the named ones, and the two webhooks.
    pub fn receivers(&self) -> impl Iterator<Item = (&str, Receiver)> {
        let webhooks = [
            (ALERTS_WEBHOOK, &self.webhook, Topic::Alerts),
            (REQUESTS_WEBHOOK, &self.request_webhook, Topic::Requests),
        ];
        let webhooks = webhooks
            .into_iter()
            .filter_map(|(name, webhook, topic)| Some((name, Receiver::plain(webhook.clone()?, topic))));
        self.named_receivers.iter().map(|(name, receiver)| (name.as_str(), receiver.clone())).chain(webhooks)
    }

    pub fn receivers_of(&self, topic: Topic) -> impl Iterator<Item = (&str, Receiver)> {
        self.receivers().filter(move |(_, receiver)| receiver.topics.contains(&topic))
    }

    pub fn receiver(&self, name: &str) -> Option<Receiver> {
        self.receivers().find(|(own, _)| *own == name).map(|(_, receiver)| receiver)
    }

    pub fn tuning(&self, rule: Rule) -> Tuning {
        self.rules.get(&rule).copied().unwrap_or_else(|| rule.tuning())
    }

    /// Whether a request of `client` to `path` raises no alert of this rule.
    pub fn is_silent(&self, rule: Rule, client: &Client, path: &str, now_ms: u64) -> bool {
        let mut silences = self.silences.values();
        !self.tuning(rule).enabled
            || silences.any(|silence| now_ms < silence.ends_ms && silence.covers(rule, client, path))
    }
}
