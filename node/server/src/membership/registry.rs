//! The registry of the Raft IDs that were given out, kept in the state. An ID stands for one log, so no ID is
//! ever given to a second node.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use conclave_storage::types::Suffrage;
use serde::{Deserialize, Serialize};

use super::autopilot::Settings;
use crate::failure::Failure;

/// The maximum number of admissions whose join tokens have not expired.
const ADMISSIONS_MAX: usize = 1000;
/// The maximum number of unexpired join tokens that replace a member.
const REPLACEMENTS_MAX: usize = 100;
/// The maximum number of former IDs by which a node that lost its data is known. Older IDs are forgotten and
/// refused.
const FORMER_IDS_MAX: usize = 16;
/// The maximum number of barred names.
const BARRED_MAX: usize = 1000;

/// Gives out node IDs, and keeps the cluster's settings for its nodes. A wiped node that joins again is a new
/// node to Raft, so that none of its earlier votes counts.
#[derive(Default, Serialize, Deserialize)]
pub struct Registry {
    next_node_id: u64,
    /// An admission is kept until its token or reservation expires or the node is removed, because the node may
    /// not be in the membership yet, and may ask again.
    admissions: Vec<Admission>,
    /// The new IDs of nodes that lost their data, oldest first.
    #[serde(default)]
    successions: Vec<Succession>,
    /// Join tokens that let in a node in the place of a member.
    #[serde(default)]
    replacements: Vec<Replacement>,
    /// Names under which no node is admitted, whatever it proves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    barred: BTreeSet<String>,
    /// The autopilot's settings. Without them, no member is removed automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autopilot: Option<Settings>,
    /// The suffrage of a removed member by its name, kept until the node that takes its place is added.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vacancies: BTreeMap<String, Suffrage>,
    /// Whether strict mode is on: peers unseal nobody, and no key for the cluster port is on a disk. Stored
    /// since format 9.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_strict: bool,
    /// The members as they were when strict mode was turned on, by their IDs. The data of release 0.5.0 lacks them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub before_strict: BTreeMap<u64, FormerMember>,
    /// The only cluster address at which peers unseal a member, by its name: see `seal/routes/peer_unseal.rs`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<String, String>,
    /// The key shares that somebody has shown: when their set was made, and their numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown_shares: Option<(u64, BTreeSet<u8>)>,
}

/// A member's key and addresses at an earlier time.
#[derive(Serialize, Deserialize)]
pub struct FormerMember {
    pub key_pin: String,
    pub api_addr: String,
    pub cluster_addr: String,
}

#[derive(Serialize, Deserialize)]
struct Admission {
    node_id: u64,
    name: String,
    until_ms: u64,
}

/// Records that a node which lost its data continues under another ID.
#[derive(Serialize, Deserialize)]
struct Succession {
    from: u64,
    /// The node's present ID. If a node has lost its data several times, all of its successions name this same ID.
    to: u64,
    name: String,
    /// Identifies the loss of data for which `to` was given.
    attempt_id: String,
}

/// A join token whose holder may take the place of the member `name`.
#[derive(Serialize, Deserialize)]
struct Replacement {
    #[serde(alias = "token_sha256")]
    token_id: String,
    name: String,
    until_ms: u64,
}

impl Registry {
    /// The registry of a cluster whose only node is `first_node_id`.
    pub fn new(first_node_id: u64) -> Self {
        Self { next_node_id: first_node_id + 1, ..Self::default() }
    }

    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let key = ctx.barrier.key(Kind::NodeRegistry, []);
        let payload = serde_json::to_vec(self).expect("numbers and names serialise");
        txn.put(key.clone(), ctx.barrier.seal(&key, "", &payload, ctx.rng)?);
        Ok(())
    }

    /// Loads the registry, and returns it with a transaction that has the precondition for replacing it.
    pub fn load(ctx: &Context<'_>) -> Result<(Self, Txn), Error> {
        let key = ctx.barrier.key(Kind::NodeRegistry, []);
        let missing = || Error::Corrupt("the register of nodes".to_owned());
        let record = ctx.view.get(&key)?.ok_or_else(missing)?;
        let opened = ctx.barrier.open(&key, &record.sealed)?;
        let registry = serde_json::from_slice(&opened.payload).map_err(|_| missing())?;
        let mut txn = Txn::default();
        txn.require(key, record.revision);
        Ok((registry, txn))
    }

    /// Whether `node_id` was given out with a token and not taken back.
    pub fn has(&self, node_id: u64) -> bool {
        self.admissions.iter().any(|admission| admission.node_id == node_id)
    }

    /// Gives out the next id under `name`.
    pub fn admit(&mut self, name: &str, now_ms: u64, until_ms: u64) -> Result<u64, Failure> {
        if self.barred.contains(name) {
            return Err(Failure::invalid(format!(
                "an operator has barred the name {name}: 'conclave operator raft unbar {name}' admits it again"
            )));
        }

        self.admissions.retain(|admission| admission.until_ms > now_ms);
        if self.admissions.iter().any(|admission| admission.name == name) {
            return Err(name_is_taken());
        }
        if self.admissions.len() >= ADMISSIONS_MAX {
            return Err(Failure::invalid(
                "too many nodes were admitted at once: wait until join tokens expire",
            ));
        }

        let node_id = self.take_id();
        self.admissions.push(Admission { node_id, name: name.to_owned(), until_ms });
        Ok(node_id)
    }

    pub fn barred(&self) -> &BTreeSet<String> {
        &self.barred
    }

    /// Bars or unbars a name. Returns whether that changes anything.
    pub fn set_barred(&mut self, name: &str, is_barred: bool) -> Result<bool, Failure> {
        if is_barred && self.barred.len() >= BARRED_MAX {
            return Err(Failure::invalid(format!("at most {BARRED_MAX} names can be barred")));
        }
        Ok(if is_barred { self.barred.insert(name.to_owned()) } else { self.barred.remove(name) })
    }

    /// Forgets the admissions and former IDs of the node `name`, so that it cannot come back without a new
    /// token. Returns whether there were any.
    pub fn forget(&mut self, name: &str) -> bool {
        let known = self.admissions.len() + self.successions.len();
        self.admissions.retain(|admission| admission.name != name);
        self.successions.retain(|succession| succession.name != name);
        self.admissions.len() + self.successions.len() < known
    }

    /// Like [`Registry::forget`], but by node IDs, because the names may belong to other nodes by now.
    pub fn forget_ids(&mut self, node_ids: &[u64]) -> bool {
        let known = self.admissions.len() + self.successions.len();
        self.admissions.retain(|admission| !node_ids.contains(&admission.node_id));
        self.successions.retain(|succession| !node_ids.contains(&succession.to));
        self.admissions.len() + self.successions.len() < known
    }

    /// Lets the holder of a join token take the place of the member `name`.
    pub fn replace(&mut self, token_id: &str, name: &str, now_ms: u64, until_ms: u64) -> Result<(), Failure> {
        self.replacements.retain(|replacement| replacement.until_ms > now_ms);
        if self.replacements.len() >= REPLACEMENTS_MAX {
            return Err(Failure::invalid("too many join tokens replace a node: wait until some expire"));
        }
        self.replacements.push(Replacement {
            token_id: token_id.to_owned(),
            name: name.to_owned(),
            until_ms,
        });
        Ok(())
    }

    /// Returns the name of the member that the holder of a join token may replace.
    pub fn replaced_by(&self, token_id: &str) -> Option<&str> {
        let found = self.replacements.iter().find(|replacement| replacement.token_id == token_id);
        found.map(|replacement| replacement.name.as_str())
    }

    /// Returns the present ID of the node that once was `node_id`.
    pub fn present_id(&self, node_id: u64) -> u64 {
        let succession = self.successions.iter().find(|succession| succession.from == node_id);
        succession.map_or(node_id, |succession| succession.to)
    }

    /// Returns the name of the node that was given `present_id` after a loss of data.
    pub fn successor_name(&self, present_id: u64) -> Option<&str> {
        self.successions
            .iter()
            .find(|succession| succession.to == present_id)
            .map(|found| found.name.as_str())
    }

    /// Returns whether `present_id` was given for the loss that `attempt_id` identifies.
    pub fn is_for(&self, present_id: u64, attempt_id: &str) -> bool {
        self.successions
            .iter()
            .any(|succession| succession.to == present_id && succession.attempt_id == attempt_id)
    }

    /// Returns the former IDs of the node `present_id`.
    pub fn former_ids(&self, present_id: u64) -> Vec<u64> {
        self.successions.iter().filter(|found| found.to == present_id).map(|found| found.from).collect()
    }

    /// Gives a new ID to the node `present_id`, called `name`, after the loss of data that `attempt_id` identifies.
    pub fn succeed(&mut self, present_id: u64, name: &str, attempt_id: &str) -> u64 {
        let to = self.take_id();
        for succession in self.successions.iter_mut().filter(|succession| succession.to == present_id) {
            succession.to = to;
            attempt_id.clone_into(&mut succession.attempt_id);
        }
        self.successions.push(Succession {
            from: present_id,
            to,
            name: name.to_owned(),
            attempt_id: attempt_id.to_owned(),
        });

        let former = self.former_ids(to);
        let forgotten = &former[..former.len().saturating_sub(FORMER_IDS_MAX)];
        self.successions.retain(|succession| !forgotten.contains(&succession.from));
        to
    }

    /// Makes sure that no ID below `first` is given out from now on. A superseded site may have given those
    /// out.
    pub fn skip_ids_below(&mut self, first: u64) {
        self.next_node_id = self.next_node_id.max(first);
    }

    pub fn has_given(&self, node_id: u64) -> bool {
        node_id < self.next_node_id
    }

    fn take_id(&mut self) -> u64 {
        let node_id = self.next_node_id;
        self.next_node_id += 1;
        node_id
    }
}

pub fn name_is_taken() -> Failure {
    Failure::invalid(
        "a member with this name already exists: if it is lost, create the join token with '--replace' and \
         its name, or give the new node another name",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_former_ids_of_a_node_lead_to_its_present_one() {
        let mut registry = Registry::new(1);
        let second = registry.succeed(1, "n1", "a");
        let third = registry.succeed(second, "n1", "b");
        assert_eq!((second, third), (2, 3));
        assert_eq!([1, 2, 3].map(|id| registry.present_id(id)), [3; 3]);
        assert!(registry.is_for(3, "b") && !registry.is_for(3, "a") && !registry.is_for(2, "a"));
        assert_eq!((registry.former_ids(3), registry.successor_name(3)), (vec![1, 2], Some("n1")));
        // A removed node has no succession any more.
        assert!(registry.forget("n1") && !registry.forget("n1"));
        assert_eq!((registry.present_id(1), registry.successor_name(3)), (1, None));
    }

    #[test]
    fn the_name_of_a_node_that_a_recovery_left_out_is_free() {
        let mut registry = Registry::new(1);
        let lost = registry.admit("n3", 0, 600).unwrap();
        assert!(registry.admit("n3", 1, 600).is_err());
        assert!(registry.forget_ids(&[lost]));
        let new = registry.admit("n3", 2, 600).unwrap();
        assert!(!registry.forget_ids(&[lost]) && registry.has(new) && !registry.has(lost));
    }

    #[test]
    fn former_ids_are_bounded_and_the_oldest_go() {
        let mut registry = Registry::new(1);
        let mut present = 1;
        for loss in 0..2 * FORMER_IDS_MAX {
            present = registry.succeed(present, "n1", &loss.to_string());
        }
        assert_eq!(registry.former_ids(present).len(), FORMER_IDS_MAX);
        assert_eq!(registry.present_id(1), 1, "forgotten, so refused");
        assert_eq!(registry.present_id(present - 1), present);
    }

    #[test]
    fn a_register_of_before_losses_were_known_can_be_read() {
        let registry: Registry = serde_json::from_str(r#"{"next_node_id":4,"admissions":[]}"#).unwrap();
        assert_eq!(registry.present_id(3), 3);
    }
}
