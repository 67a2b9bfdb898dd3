//! Tells an operator what to do at a node that cannot serve. Every node that gives commands gives the same
//! ones, so that running them at each node leaves one cluster.

use conclave_system::doctor::quoted;

use crate::node::comparison::Advice;
use crate::raft::comparison::recovery::{Survey, Verdict, has_withdrawn, serves};

/// Advises to upgrade the members that run an earlier release. A recovery beside them would split the cluster.
pub fn for_outdated(names: &[String]) -> Option<Advice> {
    (!names.is_empty()).then(|| Advice {
        waits_for: format!(
            "for {} to be upgraded: a release before 0.6.0 cannot run beside this one",
            names.join(", ")
        ),
        commands: Vec::new(),
    })
}

/// Advises to unseal the voters that only seem to be lost. Each comes with the address of its API.
pub fn for_sealed(voters: &[(String, String)]) -> Option<Advice> {
    let names = Vec::from_iter(voters.iter().map(|(name, _)| name.as_str())).join(", ");
    let unseal =
        |(_, address): &(String, String)| format!("conclave operator unseal -address={}", quoted(address));
    (!voters.is_empty()).then(|| Advice {
        waits_for: format!("for {names} to be unsealed"),
        commands: voters.iter().map(unseal).collect(),
    })
}

pub fn for_verdict(survey: &Survey, verdict: &Verdict<'_>) -> Option<Advice> {
    match verdict {
        Verdict::NeedsOperator => Some(for_lost_majority(survey, &survey.unknown_voters())),
        // A node whose data is from before a change of the members may not know the proposer, and then never
        // makes way for it. That node blocks the recovery for as long as it could elect a leader with the
        // silent voters.
        Verdict::Propose(None) if !survey.silent_voters().is_empty() => {
            Some(for_lost_majority(survey, &survey.silent_voters()))
        }
        Verdict::Rejoin(_) => for_sealed_cluster(survey),
        Verdict::Continue | Verdict::MakeWay(_) | Verdict::Propose(_) | Verdict::Recover { .. } => None,
    }
}

fn for_lost_majority(survey: &Survey, unknown: &[&str]) -> Advice {
    let Some(newest) = survey.newest() else {
        return Advice {
            waits_for: "for a node with usable data. Start the other nodes. If none has any, stop them all, and run this".to_owned(),
            commands: vec!["conclave doctor -data-dir=DIR".to_owned()],
        };
    };

    let unknown = unknown.join(", ");
    let waits_for = format!(
        "for the data of {unknown}, which may be newer. If that data is lost for good, recover from the \
         data of {}",
        newest.name
    );

    // Only a node whose Raft runs can check the operator's token.
    let running = survey.reports().filter(|report| report.data.is_some() && !has_withdrawn(report));
    if let Some(running) = running.max_by_key(|report| (!report.is_sealed, &report.name)) {
        let address = quoted(&running.api_addr);
        let mut commands = Vec::new();
        if running.is_sealed {
            commands.push(format!("conclave operator unseal -address={address}"));
        }
        commands.push(format!("conclave operator recover -address={address}"));
        commands.push(format!("conclave operator recover -address={address} -apply"));
        return Advice { waits_for, commands };
    }

    if newest.name != survey.own.name {
        return Advice {
            waits_for: format!("{waits_for}: run 'conclave doctor' there"),
            commands: Vec::new(),
        };
    }
    Advice {
        waits_for: format!(
            "{waits_for}, although newer data has existed: stop this node, run this, and start it again"
        ),
        commands: vec!["conclave operator recover -data-dir=DIR -force -apply".to_owned()],
    }
}

/// Advises to unseal the cluster that this node wants to join, since only an unsealed leader readmits it.
fn for_sealed_cluster(survey: &Survey) -> Option<Advice> {
    let mut serving = survey.reports().filter(|report| serves(report));
    let first = serving.next()?;
    if !first.is_sealed || serving.any(|other| !other.is_sealed) {
        return None;
    }

    Some(Advice {
        waits_for: format!("for {} to be unsealed", first.name),
        commands: vec![format!("conclave operator unseal -address={}", quoted(&first.api_addr))],
    })
}
