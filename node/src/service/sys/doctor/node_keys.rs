//! The findings about node keys and the CA, which decide what an attacker could do with a copy of a node's
//! disk.

use conclave_kernel::finding::{Finding, shown};

use crate::certificates::KeyPin;
use crate::cluster::Cluster;
use crate::service::sys::node_key::KeySettings;

/// The age from which a key is reported. A key is normally replaced after one day.
const KEY_AGE_MS_MAX: u64 = 2 * 86_400_000;

pub fn examine(cluster: &Cluster, settings: &KeySettings) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in cluster.members() {
        let since = match KeyPin::parse(&member.node.key_pin).map(|pin| pin.origin.generation) {
            Some(made_ms) if cluster.now_ms().saturating_sub(made_ms) > KEY_AGE_MS_MAX => shown(made_ms),
            // A member without a pinned key is reported only if it is dead. A running, unsealed member is
            // about to replace its key.
            None if cluster.contacts.of(member.node_id).is_some_and(|contact| contact.is_dead()) => {
                "it has joined".to_owned()
            }
            _ => continue,
        };
        let problem = format!(
            "{} has had the same key since {since}, so old copies of its disk may act as that member",
            member.node.name
        );
        findings.push(Finding::new(
            "node-key",
            problem,
            "Start and unseal it, so that it replaces its key, or remove it",
        ));
    }

    if settings.authorities.trusts_both() {
        let problem = "The nodes still trust the CA that is being replaced, and unseal no peer meanwhile";
        findings.push(Finding::new(
            "cluster-ca",
            problem,
            "Start and unseal all members, or remove those that are lost",
        ));
    } else if let Some(replacement) = &settings.authorities.replacement {
        let problem = format!(
            "Clients that trust only the cluster's old CA will fail at {}",
            shown(replacement.overlap_until_ms)
        );
        findings.push(
            Finding::new("cluster-ca", problem, "Give them the new file, and then end the overlap")
                .with_command("conclave read -field=certificate sys/cluster/ca")
                .with_command("conclave write sys/cluster/ca overlap=0"),
        );
    }
    findings
}

/// Returns a note on strict mode. Neither setting is wrong, so this is not a finding.
pub fn note(cluster: &Cluster, settings: &KeySettings) -> &'static str {
    if cluster.storage_format() < conclave_kernel::format::NODE_KEYS {
        "Until the upgrade is finished, the nodes keep their keys: a copy of a disk of any age can take the place of a node that is down."
    } else if settings.is_strict {
        "Strict mode is on: a disk alone opens nothing, and each restart needs the seal or key shares."
    } else {
        "Strict mode is off: restarts need nobody, and a copy of a disk from the last day can take the place of a node that is down. To \
         turn it on: conclave write sys/cluster/strict enabled=true"
    }
}
