//! The findings about node keys and the CA, which decide what an attacker could do with a copy of a node's
//! disk.

use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::shell::quoted;

use crate::certificates::KeyPin;
use crate::cluster::Cluster;
use crate::membership::routes::node_key::{DiskKey, KeySettings};
use crate::raft::Member;

/// The age from which a key is reported. A key is normally replaced after one day.
const KEY_AGE_MS_MAX: u64 = 2 * 86_400_000;

pub fn examine(cluster: &Cluster, settings: &KeySettings) -> Vec<Finding> {
    let members = cluster.members();
    let mut findings =
        Vec::from_iter(members.iter().filter_map(|member| check_member_key(cluster, settings, member)));
    findings.extend(members.iter().filter_map(|member| check_home(cluster, settings, member)));

    if settings.authorities.trusts_both() {
        let problem = "The nodes still trust the CA that is being replaced, and do not unseal each other until that \
            ends";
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
            Finding::new(
                "cluster-ca",
                problem,
                "Give the clients the new CA certificate, and then end the overlap of the two CAs",
            )
            .with_command("conclave read -field=certificate sys/cluster/ca")
            .with_command("conclave write sys/cluster/ca overlap=0"),
        );
    }
    findings
}

/// Reports a member that waits, sealed, at an address where it has never been unsealed.
fn check_home(cluster: &Cluster, settings: &KeySettings, member: &Member) -> Option<Finding> {
    let is_sealed = cluster.contacts.get(member.node_id).is_none_or(|contact| contact.sealed);
    if !is_sealed || !has_left_home(settings, member) {
        return None;
    }

    let (name, address) = (&member.node.name, &member.node.cluster_addr);
    let problem = format!(
        "{name} has moved from {} to {address}, so it may be a copy of that member's disk. The others do not unseal it",
        settings.home_of(member)
    );
    let remedy = "If you have moved the node yourself, run this. If not, give it no key shares, and start the real \
        node, or remove this member";
    let command = format!("conclave write sys/cluster/moved/{name} cluster_addr={}", quoted(address));
    Some(Finding {
        nodes: vec![name.clone()],
        ..Finding::new("node-moved", problem, remedy).with_command(command)
    })
}

/// In strict mode, peers unseal nobody, so homes do not matter.
fn has_left_home(settings: &KeySettings, member: &Member) -> bool {
    !settings.is_strict && settings.has_moved(member)
}

/// Reports a member whose key would let a copy of its disk act as that member: a key that is on the disk in spite
/// of strict mode, or one that is overdue for replacement.
fn check_member_key(cluster: &Cluster, settings: &KeySettings, member: &Member) -> Option<Finding> {
    let name = &member.node.name;
    let finding = match settings.disk_key(member) {
        Some(DiskKey::Moved { former_api_addr }) => {
            let problem = format!(
                "{name} has moved from {former_api_addr} to {} with its key from before strict mode, so it may be a \
                 copy of that member's disk",
                member.node.api_addr
            );
            let remedy = "If you moved the node yourself, unseal it. If not, do not give it key shares: remove it, \
                and join the real node again";
            Finding::new("node-key", problem, remedy)
                .with_command(format!("conclave operator raft remove-peer {}", quoted(name)))
        }
        Some(DiskKey::InPlace) => {
            let problem = format!(
                "In spite of strict mode, {name} still has a key for the cluster port on its disk, so a copy of that \
                 disk may vote in its place"
            );
            Finding::new("node-key", problem, remedy(cluster, member))
        }
        None => {
            let since = old_key_since(cluster, member)?;
            let problem = format!(
                "{name} has had the same key since {since}, so old copies of its disk may act as that member"
            );
            Finding::new("node-key", problem, remedy(cluster, member))
        }
    };

    Some(Finding { nodes: vec![name.clone()], ..finding })
}

/// Returns since when the member has had its key, if that is too long.
fn old_key_since(cluster: &Cluster, member: &Member) -> Option<String> {
    match KeyPin::parse(&member.node.key_pin).map(|pin| pin.origin.generation) {
        Some(made_ms) if cluster.now_ms().saturating_sub(made_ms) > KEY_AGE_MS_MAX => Some(shown(made_ms)),
        // A member without a pinned key is reported only if it is dead. A running, unsealed member is
        // about to replace its key.
        None if cluster.contacts.get(member.node_id).is_some_and(|contact| contact.is_dead()) => {
            Some("it has joined".to_owned())
        }
        _ => None,
    }
}

/// Says what keeps the member from replacing its key.
fn remedy(cluster: &Cluster, member: &Member) -> &'static str {
    const RUNNING: &str = "It runs and is unsealed, so it replaces its key by itself. If that keeps failing, the finding \
        'job-failing' shows the error";
    if member.node_id == cluster.node_id {
        return RUNNING;
    }
    match cluster.contacts.get(member.node_id).filter(|contact| contact.is_reached()) {
        None => "Start and unseal it, so that it replaces its key, or remove it",
        Some(contact) if contact.sealed => {
            "Make sure that it is your own node, and unseal it, so that it replaces its key"
        }
        Some(_) => RUNNING,
    }
}

/// Removes the advice to enter key shares from the findings about sealed members that may be copies of a member.
pub fn withhold_key_shares(cluster: &Cluster, settings: &KeySettings, findings: &mut [Finding]) {
    for finding in findings.iter_mut().filter(|finding| finding.code == "node-sealed") {
        let mut members = finding.nodes.iter().filter_map(|name| cluster.find_member(name));
        if members.any(|member| settings.has_moved_with_disk_key(&member) || has_left_home(settings, &member))
        {
            let code = if settings.is_strict { "node-key" } else { "node-moved" };
            finding.remedy = format!(
                "The node may be a copy of a member: read the finding '{code}' before you give it key shares"
            );
            finding.commands.clear();
        }
    }
}

/// Returns a note on strict mode. Neither setting is wrong, so this is not a finding.
pub fn note(cluster: &Cluster, settings: &KeySettings) -> String {
    if let Some(gap) = settings.strict_mode_gap(cluster) {
        return gap;
    }

    let note = if settings.is_strict {
        "Strict mode is on: a disk alone opens nothing, and each restart needs the seal or key shares."
    } else {
        "Strict mode is off: restarts need no operator, but a copy of a disk from the last day can take \
         the place of a node that is down. To turn it on: conclave write sys/cluster/strict enabled=true"
    };
    note.to_owned()
}
