//! What operators have set: tuned rules, silences, and the webhook.

use std::collections::BTreeMap;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::webhook::Receiver;
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::Client;
use super::rule::{Rule, Tuning};

/// All settings, in one record: every node looks at it every second.
#[derive(Default, Serialize, Deserialize)]
pub struct Settings {
    /// Those that are not as by default.
    #[serde(default)]
    pub(super) rules: BTreeMap<Rule, Tuning>,
    #[serde(default)]
    pub(super) silences: BTreeMap<String, Silence>,
    #[serde(default)]
    pub webhook: Option<Webhook>,
    /// Gets the access and change requests of projects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_webhook: Option<Webhook>,
    /// Only in the record: what is set for rules that are [later](Rule::is_later).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later_rules: BTreeMap<Rule, Tuning>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later_silences: BTreeMap<String, Silence>,
    #[serde(skip)]
    revision: u64,
}

/// Where alerts are posted to.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    pub url: String,
    /// The authorities that may have signed its certificate, as PEM; empty: those of the node's system.
    pub authorities: String,
    pub secret_key: Zeroizing<String>,
}

impl Webhook {
    pub fn receiver(&self) -> Receiver<'_> {
        Receiver { url: &self.url, authorities: &self.authorities, secret_key: &self.secret_key }
    }
}

/// Raises no alert for requests that it covers, until it ends. Empty members cover everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub rule: Option<Rule>,
    pub entity_id: String,
    pub accessor: String,
    /// This path and those below it.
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
    /// [`Error::Corrupt`], [`Error::View`]: they cannot be read.
    pub fn load(view: &dyn View, barrier: &Barrier) -> Result<Self, Error> {
        let found = stored::load::<Self>(view, barrier, &record_key(), 0)?;
        let mut settings =
            found.map(|found| Self { revision: found.revision, ..found.value }).unwrap_or_default();
        settings.rules.append(&mut settings.later_rules);
        settings.silences.append(&mut settings.later_silences);
        Ok(settings)
    }

    /// Whether the state has no newer ones.
    pub fn is_current(&self, view: &dyn View) -> Result<bool, Error> {
        Ok(view.stamp(&record_key())?.map_or(0, |stamp| stamp.revision) == self.revision)
    }

    pub(super) fn plan_save(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let names_new_rule = self.rules.contains_key(&Rule::NodeKey)
            || self.silences.values().any(|silence| silence.rule == Some(Rule::NodeKey));
        if names_new_rule && ctx.view.format() < conclave_kernel::format::NODE_KEYS {
            return Err(Error::invalid(
                "an earlier release does not know the rule node-key: upgrade all nodes first",
            ));
        }
        let (later_rules, rules) = self.rules.clone().into_iter().partition(|(rule, _)| rule.is_later());
        let (later_silences, silences) = self
            .silences
            .clone()
            .into_iter()
            .partition(|(_, silence)| silence.rule.is_some_and(Rule::is_later));
        let record = Self {
            rules,
            silences,
            webhook: self.webhook.clone(),
            request_webhook: self.request_webhook.clone(),
            later_rules,
            later_silences,
            revision: 0,
        };
        let mut txn = Txn::default();
        txn.require(record_key(), self.revision);
        stored::put(ctx, &mut txn, &record_key(), "alerts", &record, 0)?;
        Ok(txn)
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
