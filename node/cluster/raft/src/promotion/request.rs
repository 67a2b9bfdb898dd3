//! Handles an operator's request for a promotion: checks that it is allowed, chooses the *founder*, from whose
//! log the new epoch goes on, and waits for the epoch's leader.
//!
//! A *ballot* is one attempt at the promotion. Each ballot uses a higher epoch number than the last.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_faults::plant;
use conclave_proto::peer::{FoundEpochRequest, Promotion, Standing};
use conclave_storage::convert::log_id_from_proto;
use conclave_storage::types::StoredMembership;
use tokio::time::{Instant, sleep, timeout};

use super::{PAUSE, Promotions, SURVEY_TIMEOUT, Standings};
use crate::dependencies::Dependencies;
use crate::leadership::members;
use crate::roster::epoch::number_of;
use crate::roster::is_quorum;

/// How long a request takes at most.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a request waits for an obstacle to go away. For example, members may still report a leader that has
/// just died.
const OBSTACLE_PATIENCE: Duration = Duration::from_secs(7);
/// How long a promotion that is under way may take before a higher ballot replaces it.
const BALLOT_PATIENCE: Duration = Duration::from_secs(9);

/// Why a zone was not promoted. Except with `Unfinished` and `Departed`, the request has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PromotionError {
    #[error("no member is in the zone \"{0}\": 'conclave members' shows the zones")]
    UnknownZone(String),
    #[error("this node is not in that zone: send the request to one of {0}")]
    OtherZone(String),
    #[error(
        "a voter outside the zone still answers ({0}), so nothing was changed. If the cluster works, use \
         'conclave operator site switch', which loses nothing. If it cannot be repaired, stop those nodes first"
    )]
    StillAnswers(String),
    #[error(
        "the cluster has a leader, or enough voters to elect one, so nothing was changed: see 'conclave members'"
    )]
    NotNeeded,
    #[error(
        "a promotion needs a majority of the zone's members, and these do not answer: {0}. Start them. If they \
         are lost for good, use 'conclave operator recover'"
    )]
    NoMajority(String),
    #[error("{0}")]
    Failed(String),
    #[error(
        "the promotion has begun and is not complete: {0}. It may still complete by itself, unless the old site \
         gets a leader first. Repeat the command to find out"
    )]
    Unfinished(String),
    #[error(
        "this node is fenced, since {0}. It rejoins by itself: 'conclave members' then shows which zone has the voters"
    )]
    Departed(String),
}

/// The founder and the epoch number for a promotion that has passed all checks.
#[derive(Debug, PartialEq, Eq)]
struct Ballot {
    founder: u64,
    number: u64,
    /// Whether an earlier promotion is under way that may still complete by itself.
    has_forerunner: bool,
}

impl Promotions {
    /// Makes the members of `zone`, this node among them, the cluster's voters, and waits until they have a leader. If that was done
    /// before, returns the earlier promotion. With `dry_run`, returns the promotion that would be made.
    ///
    /// # Errors
    /// [`PromotionError`].
    pub async fn promote(&self, zone: &str, dry_run: bool) -> Result<Promotion, PromotionError> {
        let mut has_begun = false;
        let outcome = timeout(REQUEST_TIMEOUT, self.pursue(zone, dry_run, &mut has_begun)).await;

        // Once the promotion has begun it may still complete, so a failure is reported as unfinished.
        let late = || PromotionError::Failed("the zone has elected no leader in time".to_owned());
        outcome.unwrap_or_else(|_| Err(late())).map_err(|error| match error {
            PromotionError::Departed(_) => error,
            _ if !has_begun => error,
            PromotionError::StillAnswers(names) => {
                PromotionError::Unfinished(format!("a voter outside the zone answers ({names}), and must be stopped if the old site cannot be repaired"))
            }
            PromotionError::NotNeeded => PromotionError::Unfinished("this node has no leader yet".to_owned()),
            other => PromotionError::Unfinished(other.to_string()),
        })
    }

    /// Surveys the members and starts ballots until `zone` is promoted or an obstacle persists. Sets
    /// `has_begun` as soon as a promotion may be under way.
    async fn pursue(
        &self,
        zone: &str,
        dry_run: bool,
        has_begun: &mut bool,
    ) -> Result<Promotion, PromotionError> {
        let Dependencies { node_id, roster, .. } = &self.dependencies;
        let electorate = zone_members(&roster.effective(), zone);
        if electorate.is_empty() {
            return Err(PromotionError::UnknownZone(zone.to_owned()));
        }
        if !electorate.contains(node_id) {
            return Err(PromotionError::OtherZone(names(&roster.effective(), electorate)));
        }

        let began = Instant::now();
        // How long the next round waits for a promotion to complete, before it surveys the members again.
        let mut wait = Duration::ZERO;
        let mut has_waited_for_ballot = false;
        let mut failed_founders = BTreeSet::new();
        let mut last_ballot = None;
        loop {
            if let Some(promotion) = self.wait_for_completion(zone, wait).await? {
                return Ok(promotion);
            }
            wait = PAUSE;

            let is_patient = began.elapsed() < OBSTACLE_PATIENCE;
            let standings = self.unfenced_standings().await?;
            // The promotion of an earlier request may still complete. So a failure of this request must be
            // reported as unfinished, and not as a refusal.
            *has_begun |= !dry_run && standings.values().any(|theirs| is_promoting(theirs, zone));

            let membership = roster.effective();
            let obstacle = match choose(&membership, zone, &standings, &failed_founders) {
                // An earlier promotion gets one chance to complete before a higher ballot replaces it.
                Ok(ballot) if ballot.has_forerunner && !has_waited_for_ballot && !dry_run => {
                    wait = BALLOT_PATIENCE;
                    has_waited_for_ballot = true;
                    *has_begun = true;
                    continue;
                }
                Ok(Ballot { founder, number, .. }) => {
                    if let Some(earlier) = last_ballot {
                        check_followed(&membership, &electorate, &standings, earlier)?;
                    }

                    *has_begun |= !dry_run;
                    let after_ms =
                        standings.values().map(|theirs| theirs.epoch().began_ms).max().unwrap_or(0);
                    let request = FoundEpochRequest { zone: zone.to_owned(), number, dry_run, after_ms };
                    match self.found_epoch_at(founder, request).await {
                        Ok(draft) if dry_run => return Ok(draft),
                        Ok(_) => {
                            wait = BALLOT_PATIENCE;
                            has_waited_for_ballot = true;
                            last_ballot = Some(number);
                            continue;
                        }
                        // After a founder's first failure, the next round prefers another node with an equal
                        // log.
                        Err(_) if !failed_founders.contains(&founder) => {
                            failed_founders.insert(founder);
                            continue;
                        }
                        Err(why) => PromotionError::Failed(format!(
                            "{} has the most advanced log, and cannot begin the promotion ({why}): repair \
                             or stop that node",
                            names(&membership, [founder])
                        )),
                    }
                }
                Err(obstacle) => obstacle,
            };

            // If a voter outside the zone has answered, the request is refused at once. Other obstacles may go
            // away, so they are waited for.
            let is_certain = standings.iter().any(|(id, theirs)| theirs.votes && !electorate.contains(id));
            if is_certain || !is_patient {
                // Another request may have completed the promotion during the survey.
                return self.wait_for_completion(zone, Duration::ZERO).await?.ok_or(obstacle);
            }
        }
    }

    /// Surveys the members, and returns the standings of those that answer and are not fenced, including this
    /// node's own.
    async fn unfenced_standings(&self) -> Result<Standings, PromotionError> {
        let mut standings = self.survey(SURVEY_TIMEOUT).await;
        let own =
            self.standing().await.map_err(|status| PromotionError::Failed(status.message().to_owned()))?;
        standings.insert(self.dependencies.node_id, own);
        standings.retain(|_, theirs| !theirs.fenced);
        Ok(standings)
    }

    /// Asks `founder`, which may be this node, to begin the new epoch.
    async fn found_epoch_at(&self, founder: u64, request: FoundEpochRequest) -> Result<Promotion, String> {
        let Dependencies { node_id, peers, .. } = &self.dependencies;
        if founder == *node_id {
            return self.found_epoch(request).await.map_err(|status| status.message().to_owned());
        }
        peers
            .found_epoch(founder, request, Instant::now() + SURVEY_TIMEOUT)
            .await
            .map_err(|error| error.to_string())
    }

    /// Waits up to `wait` until a promotion has given `zone` all votes and a leader, and returns that
    /// promotion.
    async fn wait_for_completion(
        &self,
        zone: &str,
        wait: Duration,
    ) -> Result<Option<Promotion>, PromotionError> {
        let deadline = Instant::now() + wait;
        loop {
            let state = self.epochs().state();
            let membership = self.dependencies.roster.effective();
            if let Some(departure) = &state.record.departure {
                return Err(PromotionError::Departed(departure.reason()));
            }

            let electorate = zone_members(&membership, zone);
            if state.is_settled()
                && let Some(promotion) = state.record.promotion.filter(|promotion| promotion.zone == zone)
                && membership.membership().voter_ids().all(|voter| electorate.contains(&voter))
                && self.read_index.catch_up(Instant::now() + SURVEY_TIMEOUT).await.is_ok()
            {
                return Ok(Some(promotion));
            }

            if Instant::now() >= deadline {
                return Ok(None);
            }
            sleep(PAUSE).await;
        }
    }
}

/// Whether the member is in a promotion of `zone` that is not committed yet.
fn is_promoting(standing: &Standing, zone: &str) -> bool {
    !standing.committed && standing.promotion.as_ref().is_some_and(|promotion| promotion.zone == zone)
}

/// Chooses the founder and the ballot number from the standings of all members that answer, this node among
/// them. `failed` lists the nodes that have failed to found the epoch before.
fn choose(
    membership: &StoredMembership,
    zone: &str,
    standings: &Standings,
    failed: &BTreeSet<u64>,
) -> Result<Ballot, PromotionError> {
    let electorate = zone_members(membership, zone);
    check_needed(membership, &electorate, standings)?;

    let (mut present, absent): (Vec<u64>, Vec<u64>) =
        electorate.iter().partition(|id| standings.contains_key(id));
    if present.len() <= absent.len() {
        return Err(PromotionError::NoMajority(names(membership, absent)));
    }

    // The most advanced log sorts last. The id breaks ties, so that requests at different nodes choose the
    // same founder.
    present.sort_by_key(|id| {
        (standings[id].last_log_id.as_ref().map(log_id_from_proto), !failed.contains(id), *id)
    });
    plant!(PromotedFromBehind => present.reverse());

    // An uncommitted promotion can still complete if its founder answers, or if a node answers that has the
    // epoch's first entry.
    let can_go_on = |(id, theirs): (&u64, &Standing)| {
        let has_entry = theirs.last_log_id.is_some_and(|last| number_of(last.term) == theirs.ballot);
        !theirs.committed && (theirs.epoch().founder == *id || has_entry)
    };
    Ok(Ballot {
        founder: present[present.len() - 1],
        number: standings.values().map(|theirs| theirs.ballot).max().unwrap_or(0).saturating_add(1),
        has_forerunner: standings.iter().any(can_go_on),
    })
}

/// Refuses the promotion if there is any sign that the cluster can work without it.
fn check_needed(
    membership: &StoredMembership,
    electorate: &[u64],
    standings: &Standings,
) -> Result<(), PromotionError> {
    plant!(PromotedWhileAnswering => return Ok(()));

    // No voter outside the zone may answer, neither this node nor any other member.
    let answering = standings.iter().filter(|(_, theirs)| theirs.votes).map(|(id, _)| id);
    let reached = standings.values().flat_map(|theirs| &theirs.reached_voters);
    let outside: Vec<u64> = answering.chain(reached).filter(|id| !electorate.contains(id)).copied().collect();
    if !outside.is_empty() {
        return Err(PromotionError::StillAnswers(names(membership, outside)));
    }

    // The voters that answer must have no leader, and be too few to elect one in the membership's epoch.
    let number = membership.log_id().map_or(0, |id| number_of(id.leader_id.term));
    let can_vote = |theirs: &Standing| theirs.votes && theirs.committed && theirs.ballot == number;
    if standings.values().any(|theirs| theirs.has_leader)
        || is_quorum(membership, |voter| standings.get(&voter).is_some_and(can_vote))
    {
        return Err(PromotionError::NotNeeded);
    }
    Ok(())
}

/// Fails unless a majority of the zone has followed the last ballot. Members that answer and did not follow it
/// would not follow another ballot either.
fn check_followed(
    membership: &StoredMembership,
    electorate: &[u64],
    standings: &Standings,
    ballot: u64,
) -> Result<(), PromotionError> {
    let answering = electorate.iter().filter(|id| standings.contains_key(id));
    let (following, others): (Vec<u64>, Vec<u64>) = answering.partition(|id| standings[id].ballot >= ballot);
    if following.len() > electorate.len() / 2 {
        return Ok(());
    }
    Err(PromotionError::Failed(format!(
        "{} cannot take part, because of a failing disk or of writes that the promotion lacks. Start the zone's other \
         members. If they are lost for good, use 'conclave operator recover' on the node with the most data",
        names(membership, others)
    )))
}

fn zone_members(membership: &StoredMembership, zone: &str) -> Vec<u64> {
    members(membership).in_zone(zone)
}

/// Lists the names of these nodes for an error message.
fn names(membership: &StoredMembership, node_ids: impl IntoIterator<Item = u64>) -> String {
    let name = |id| {
        membership.membership().get_node(&id).map_or_else(|| format!("node {id}"), |node| node.name.clone())
    };
    let mut names: Vec<String> = node_ids.into_iter().map(name).collect();
    names.sort();
    names.dedup();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use conclave_proto::log;
    use conclave_proto::peer::Epoch;
    use conclave_storage::types::{Membership, Node};

    use super::*;

    /// Of a cluster whose voters 1 to 3 are in the zone a, and whose other nodes 4 to 6 in b.
    fn choice<const N: usize>(zone: &str, standings: [(u64, Standing); N]) -> Result<Ballot, PromotionError> {
        let node = |id| Node {
            name: format!("n{id}"),
            zone: if id < 4 { "a" } else { "b" }.to_owned(),
            ..Node::default()
        };
        let nodes: BTreeMap<u64, Node> = (1..=6).map(|id| (id, node(id))).collect();
        let membership = Membership::new(vec![[1, 2, 3].into()], nodes).unwrap();
        choose(&StoredMembership::new(None, membership), zone, &standings.into(), &BTreeSet::new())
    }

    fn at(term: u64, index: u64) -> Standing {
        Standing {
            committed: true,
            last_log_id: Some(log::LogId { term, node_id: 1, index }),
            ..Standing::default()
        }
    }

    #[test]
    fn the_most_advanced_node_founds_an_epoch_above_all_ballots() {
        let first = choice("b", [(4, at(2, 90)), (5, at(3, 80)), (6, at(3, 70))]);
        assert_eq!(first, Ok(Ballot { founder: 5, number: 1, has_forerunner: false }));
        for (founder, has_forerunner) in [(5, false), (6, true)] {
            let entered = Standing {
                epoch: Some(Epoch { began_ms: 9, number: 1, founder }),
                ballot: 1,
                committed: false,
                ..at(3, 70)
            };
            assert_eq!(
                choice("b", [(4, at(2, 90)), (6, entered)]),
                Ok(Ballot { founder: 6, number: 2, has_forerunner })
            );
        }
    }

    #[test]
    fn any_sign_of_the_old_site_or_a_missing_majority_refuses() {
        let voter = || Standing { votes: true, ..at(1, 9) };
        let answers = Err(PromotionError::StillAnswers("n2".to_owned()));
        assert_eq!(choice("b", [(2, voter()), (4, at(1, 9)), (5, at(1, 9))]), answers);
        assert_eq!(
            choice("b", [(4, at(1, 9)), (5, Standing { reached_voters: vec![2], ..at(1, 9) })]),
            answers
        );
        let led = Standing { has_leader: true, ..at(1, 9) };
        assert_eq!(choice("b", [(4, at(1, 9)), (5, led)]), Err(PromotionError::NotNeeded));
        assert_eq!(choice("a", [(1, voter()), (2, voter())]), Err(PromotionError::NotNeeded));
        assert_eq!(choice("b", [(4, at(1, 9))]), Err(PromotionError::NoMajority("n5, n6".to_owned())));
    }
}
