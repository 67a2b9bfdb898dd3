//! Chooses the node that a client asks first: one that serves, and that is not much further away than the
//! nearest.
//!
//! A client begins with the first address. While the client is in use, it now and then runs a *survey* in the
//! background, which times health queries to the nodes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::address::Address;
use crate::client::Client;
use crate::waiting::health;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of health queries to each node. The quickest counts, because the first may have to connect.
const QUERIES: usize = 3;
/// A node that answers within this time is near, and no other is looked for.
const NEAR: Duration = Duration::from_millis(10);
/// How long a stale answer is held back while the client looks for a node that serves. It is shorter than the
/// time for which the agent's proxy waits in an outage.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(800);

impl Client {
    /// Looks for a nearer node in the background, if it is time for that.
    pub(crate) fn survey_if_due(&self) {
        if self.addresses.len() > 1 && self.preferred.claim_survey() {
            tokio::spawn(self.clone().survey());
        }
    }

    /// Switches to another node if that is much nearer than the preferred node, or if the preferred node does
    /// not serve.
    async fn survey(self) {
        let present = self.preferred_node();
        let own = round_trip(&self.http, &self.addresses[present]).await;
        if own.is_some_and(|own| own <= NEAR) {
            return;
        }

        let mut queries = JoinSet::new();
        for node in (0..self.addresses.len()).filter(|node| *node != present) {
            let http = self.http.clone();
            let address = self.addresses[node].clone();
            queries.spawn(async move { Some((round_trip(&http, &address).await?, node)) });
        }

        // The nearest node finishes first.
        while let Some(measured) = queries.join_next().await {
            if let Ok(Some((other, node))) = measured
                && own.is_none_or(|own| is_much_nearer(other, own))
            {
                return self.preferred.replace(present, node);
            }
        }
    }

    /// Tries to move away from a node that is cut off from its cluster. Call it with each answer.
    /// `is_fallback` says that the answer is stale although the client did not ask for that.
    ///
    /// Returns whether a node that serves is preferred now. The request can then be repeated there, because a
    /// request with a stale answer has changed nothing.
    pub(crate) async fn leave_cut_off_node(&self, is_fallback: bool) -> bool {
        let is_cut_off = &self.preferred.is_cut_off;
        // Only one request waits for the search. If it finds no node, the surveys keep looking.
        let mut has_left = false;
        if is_fallback && self.addresses.len() > 1 && !is_cut_off.swap(true, Ordering::Relaxed) {
            let search = timeout(SEARCH_TIMEOUT, Box::pin(self.find_serving_node()));
            has_left = matches!(search.await, Ok(Ok(())));
        }

        is_cut_off.store(is_fallback && !has_left, Ordering::Relaxed);
        has_left
    }
}

/// Whether the round trip `other` is so much shorter than `own` that the client should switch. The margin
/// makes the nodes of one site count as equal, so that clients neither gather at one of them nor move back
/// and forth.
fn is_much_nearer(other: Duration, own: Duration) -> bool {
    other * 2 < own && other + NEAR < own
}

/// Measures the quickest round trip of a health query. Returns `None` unless the node says that it serves,
/// because a gateway's quick refusal must not attract requests.
async fn round_trip(http: &reqwest::Client, address: &Address) -> Option<Duration> {
    let mut quickest = Duration::MAX;
    for _ in 0..QUERIES {
        let began = Instant::now();
        let (_, body) = health(http, address, HEALTH_TIMEOUT).await.ok()?;
        if body["serving"] != true {
            return None;
        }

        quickest = quickest.min(began.elapsed());
        if quickest <= NEAR {
            break;
        }
    }
    Some(quickest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builder::Staleness;
    use crate::request::Request;
    use crate::testing::{Reply, Server, drive_clock};

    const MS: Duration = Duration::from_millis(1);

    fn client(servers: &[&Server]) -> Client {
        Client::builder().addresses(servers.iter().map(|server| server.address())).build().unwrap()
    }

    fn serving() -> Reply {
        Reply::json(429, r#"{"serving":true}"#)
    }

    fn cut_off() -> Reply {
        Reply::json(429, r#"{"serving":false,"stale_for_ms":5000}"#)
    }

    fn stale(status: u16) -> Reply {
        Reply::json(status, "{}").with_header("x-conclave-stale-for: 5000ms\r\n")
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_moves_to_a_much_nearer_node_that_serves() {
        drive_clock();
        let at = |delay_ms: u32| Server::start_far(delay_ms * MS, (0..QUERIES).map(|_| serving()));
        let (far, as_far, near) = (at(200).await, at(150).await, at(20).await);
        let (gateway, alone) =
            (Server::start([Reply::json(404, "")]).await, Server::start([cut_off()]).await);
        let client = client(&[&far, &as_far, &gateway, &alone, &near]);
        client.clone().survey().await;
        assert_eq!(client.preferred_node(), 4);
        assert!(!is_much_nearer(150 * MS, 200 * MS) && !is_much_nearer(2 * MS, 11 * MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_cut_off_or_fenced_is_left_for_one_that_serves() {
        drive_clock();
        for reply in [stale(200), stale(404), Reply::json(530, "{}")] {
            let first = Server::start([reply, cut_off()]).await;
            let second = Server::start((0..2).map(|_| Reply::json(200, r#"{"serving":true}"#))).await;
            let client = client(&[&first, &second]);
            assert_eq!(client.send(Request::get("a")).await.unwrap().stale_for(), None);
            assert_eq!(client.preferred_node(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_all_are_cut_off_only_the_first_stale_answer_waits() {
        drive_clock();
        let first = Server::start([stale(200), cut_off(), stale(200), stale(200)]).await;
        let second = Server::start([cut_off()]).await;
        let plain = client(&[&first, &second]);
        let asking =
            Client::builder().addresses(plain.addresses()).stale(Staleness::Unbounded).build().unwrap();
        for client in [&plain, &plain, &asking] {
            assert_eq!(client.send(Request::get("a")).await.unwrap().stale_for(), Some("5000ms"));
        }
        assert_eq!(second.seen().len(), 1);
    }
}
