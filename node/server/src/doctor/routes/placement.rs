//! The findings about zones.

use conclave_api::cluster::members::Zone;
use conclave_system::doctor::{Finding, quoted};

use crate::cluster::Cluster;
use crate::membership::autopilot::Settings;

pub fn examine(cluster: &Cluster) -> Vec<Finding> {
    let zones = cluster.zones();
    let mut findings: Vec<_> = zones.iter().filter_map(|zone| check_zone_loss(zone, &zones)).collect();

    let unplaced = cluster.members().into_iter().filter(|member| member.node.zone.is_empty());
    let nodes: Vec<_> = unplaced.map(|member| member.node.name).collect();
    if !zones.is_empty() && !nodes.is_empty() {
        let problem =
            "The node has no zone, though others have: it is assumed to survive the loss of any zone";
        let remedy = "Set zone in its configuration, and restart it";
        findings.push(Finding { nodes, ..Finding::new("zone-missing", problem, remedy) });
    }

    findings.extend(check_spelling(&zones));
    findings.extend(match Settings::of(cluster) {
        Ok(settings) => check_leader_zone(&settings.leader_zone, &zones),
        Err(error) => Some(Finding::new(
            "incomplete",
            format!("The leader zone was not examined: {error}"),
            "Run 'conclave doctor' again",
        )),
    });
    findings
}

/// Reports a zone whose loss the cluster would not survive. Operators choose a layout with two sites on
/// purpose, so that case has a finding code of its own. They can ignore that code without hiding the problems
/// of other layouts.
fn check_zone_loss(zone: &Zone, all: &[Zone]) -> Option<Finding> {
    if zone.survives_loss {
        return None;
    }

    let problem = format!("The cluster would not survive the loss of zone {}", zone.name);
    let has_all_votes = all.iter().all(|other| other.name == zone.name || other.voters.is_empty());
    let has_majority = |other: &Zone| other.working > other.non_voters.len() / 2;

    // If this zone has all the votes, find the zone that is best suited for a promotion.
    let second_site = if has_all_votes {
        let others = all.iter().filter(|other| other.name != zone.name);
        others.max_by_key(|other| (has_majority(other), other.working))
    } else {
        None
    };

    Some(match second_site {
        Some(second) if !has_majority(second) => Finding::new(
            "zone-loss",
            format!("{problem}: too few nodes of zone {} answer for a promotion", second.name),
            "Start them, or repair their link",
        ),
        Some(second) => Finding::new(
            "two-sites",
            format!("{problem} by itself: an operator would have to promote zone {}", second.name),
            "Spread the voters over three zones. If two sites are intended, ignore this finding",
        ),
        None => Finding::new(
            "zone-loss",
            format!("{problem}: the working voters in other zones are not a majority"),
            "Repair voters that are down, and spread the voters over three zones, so that each zone has \
             fewer than half of them",
        )
        .with_command("conclave members"),
    })
}

/// Reports two zones whose names differ only in case or punctuation. One site under two names would pass for
/// two sites that fail independently.
fn check_spelling(zones: &[Zone]) -> Option<Finding> {
    let letters =
        |zone: &Zone| zone.name.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "");
    zones.iter().enumerate().find_map(|(at, zone)| {
        let twin = zones[..at].iter().find(|other| letters(other) == letters(zone))?;
        let problem = format!(
            "The zones {} and {} count as two, but their names look like two spellings of one zone",
            twin.name, zone.name
        );
        Some(Finding::new(
            "zone-spelling",
            problem,
            "Correct zone in the nodes' configuration, and restart them",
        ))
    })
}

fn check_leader_zone(wanted: &str, zones: &[Zone]) -> Option<Finding> {
    let voting = || zones.iter().filter(|zone| !zone.voters.is_empty());
    if wanted.is_empty() || voting().any(|zone| zone.name == wanted) {
        return None;
    }
    let largest = voting().max_by_key(|zone| zone.voters.len()).map_or("", |zone| zone.name.as_str());
    let problem = format!("The leader zone is set to {wanted}, which has no voter");
    let command = format!("conclave operator raft autopilot set-config -leader-zone={}", quoted(largest));
    Some(
        Finding::new("leader-zone", problem, "Set a leader zone that has a voter, or clear the setting")
            .with_command(command),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(name: &str, voters: usize, survives_loss: bool) -> Zone {
        let (voters, non_voters) = (vec![String::new(); voters], vec![String::new()]);
        Zone { name: name.to_owned(), voters, non_voters, survives_loss, working: 1 }
    }

    #[test]
    fn a_second_site_is_told_from_voters_that_are_badly_spread() {
        let codes = |all: &[Zone]| -> Vec<_> {
            all.iter().filter_map(|zone| Some(check_zone_loss(zone, all)?.code)).collect()
        };
        assert_eq!(codes(&[zone("a", 3, false), zone("b", 0, true)]), ["two-sites"]);
        assert_eq!(codes(&[zone("a", 2, false), zone("b", 1, true), zone("c", 0, true)]), ["zone-loss"]);
        assert_eq!(codes(&[zone("a", 3, false), Zone { working: 0, ..zone("b", 0, true) }]), ["zone-loss"]);
        assert_eq!(codes(&[zone("a", 3, false)]), ["zone-loss"]);
    }

    #[test]
    fn names_that_differ_only_in_case_and_signs_are_a_finding() {
        let is_finding =
            |other| check_spelling(&[zone("eu-west-1", 1, true), zone(other, 1, true)]).is_some();
        assert!(is_finding("EU_west1") && !is_finding("eu-west-2"));
    }

    #[test]
    fn the_leader_zone_needs_a_voter() {
        let zones = [zone("a", 0, true), zone("b", 3, false)];
        assert!(check_leader_zone("", &zones).or(check_leader_zone("b", &zones)).is_none());
        assert!(check_leader_zone("a", &zones).unwrap().commands[0].ends_with("-leader-zone=b"));
    }
}
