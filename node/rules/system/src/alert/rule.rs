//! The rules, and what can be tuned about each.

use serde::{Deserialize, Serialize};

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 60 * MINUTE_S;
const DAY_S: u64 = 24 * HOUR_S;

/// What raises an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// A client that is known for longer than the learning time reads a secret that it has never read.
    FirstRead,
    ManySecrets,
    ManyReads,
    /// Like `FirstRead`, but for a network that the client has never called from.
    NewNetwork,
    Refusals,
    RootToken,
    AuditChanged,
    RevokedToken,
    /// A client reads at a node that cannot reach the others. Such a node still accepts tokens that were revoked
    /// meanwhile.
    StaleReads,
    HeavyCaller,
    Emergency,
    NodeKey,
}

/// The settings of a rule. Each rule uses some of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tuning {
    pub enabled: bool,
    /// The count within the window at which the alert is raised.
    pub threshold: u64,
    pub window_s: u64,
    /// How long a client is only watched, from its first request on.
    pub learning_s: u64,
    /// How long further matches by the same client are counted in the same alert, before a new one is raised.
    pub repeat_s: u64,
}

/// What a rule measures to decide whether it raises an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    /// Every request of the rule's kind counts, without a threshold.
    Each,
    /// A number of requests within a window.
    Rate { threshold: u64, window_s: u64 },
    /// Something that was never seen before, once the learning time is over.
    News,
}

impl Rule {
    pub const ALL: [Self; 12] = [
        Self::AuditChanged,
        Self::Emergency,
        Self::FirstRead,
        Self::HeavyCaller,
        Self::ManyReads,
        Self::ManySecrets,
        Self::NewNetwork,
        Self::NodeKey,
        Self::Refusals,
        Self::RevokedToken,
        Self::RootToken,
        Self::StaleReads,
    ];

    /// Returns the rule's name in paths of the API and in labels of metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::FirstRead => "first-read",
            Self::ManySecrets => "many-secrets",
            Self::ManyReads => "many-reads",
            Self::NewNetwork => "new-network",
            Self::Refusals => "refusals",
            Self::RootToken => "root-token",
            Self::AuditChanged => "audit-changed",
            Self::RevokedToken => "revoked-token",
            Self::StaleReads => "stale-reads",
            Self::HeavyCaller => "heavy-caller",
            Self::Emergency => "emergency",
            Self::NodeKey => "node-key",
        }
    }

    pub fn summary(self) -> &'static str {
        match self {
            Self::FirstRead => "A client read secrets that it had never read before.",
            Self::ManySecrets => "A client read many different secrets in a short time.",
            Self::ManyReads => "A client read secrets very often in a short time.",
            Self::NewNetwork => "A client called from a network that it had never called from before.",
            Self::Refusals => "Many requests of a client were refused in a short time.",
            Self::RootToken => "A root token was used.",
            Self::NodeKey => {
                "A node's key was used from another address, or a node was unsealed without an audit record."
            }
            Self::AuditChanged => "An audit device was enabled or disabled.",
            Self::RevokedToken => "A token was used after it had been revoked.",
            Self::StaleReads => "A client read many secrets from a node that could not reach the others.",
            Self::HeavyCaller => "A client saturated a node, and its requests were throttled.",
            Self::Emergency => {
                "A client declared an emergency, and got access or changed secrets without an approval."
            }
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rule| rule.name() == name)
    }

    pub fn measure(self) -> Measure {
        match self {
            Self::ManySecrets => Measure::Rate { threshold: 20, window_s: 5 * MINUTE_S },
            // Ten reads a second, for the whole window.
            Self::ManyReads => Measure::Rate { threshold: 3_000, window_s: 5 * MINUTE_S },
            Self::Refusals => Measure::Rate { threshold: 10, window_s: MINUTE_S },
            Self::StaleReads => Measure::Rate { threshold: 100, window_s: 5 * MINUTE_S },
            Self::FirstRead | Self::NewNetwork => Measure::News,
            Self::RootToken
            | Self::AuditChanged
            | Self::RevokedToken
            | Self::HeavyCaller
            | Self::Emergency
            | Self::NodeKey => Measure::Each,
        }
    }

    /// Returns the rule's default settings, which apply unless an operator has tuned it.
    pub fn tuning(self) -> Tuning {
        let (threshold, window_s) = match self.measure() {
            Measure::Rate { threshold, window_s } => (threshold, window_s),
            Measure::Each | Measure::News => (1, 0),
        };
        let learning_s = if self.measure() == Measure::News { 7 * DAY_S } else { 0 };
        Tuning { enabled: true, threshold, window_s, learning_s, repeat_s: HOUR_S }
    }
}

/// The stored form of an alert's rule. Releases up to 0.6.0 stored some rules in `later_rule`, with
/// [`Rule::Refusals`] in `rule`.
pub(super) mod stored {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Rule;

    #[derive(Serialize, Deserialize)]
    struct Stored {
        rule: Rule,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        later_rule: Option<String>,
    }

    pub fn serialize<S: Serializer>(rule: &Rule, to: S) -> Result<S::Ok, S::Error> {
        Stored { rule: *rule, later_rule: None }.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Rule, D::Error> {
        let Stored { rule, later_rule } = Stored::deserialize(from)?;
        Ok(later_rule.as_deref().and_then(Rule::named).unwrap_or(rule))
    }
}
