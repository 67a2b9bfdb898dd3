//! Finds a node that serves, so that a request does not wait for one that hangs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::client::Client;
use crate::error::{Error, NodeFailure};
use crate::waiting::trouble;

/// How long the node in use may take for a health query before the others are asked too.
const HEAD_START: Duration = Duration::from_millis(500);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// The pauses between the health queries of a request that waits.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(3);

impl Client {
    /// This client, which leaves a node within about a second if that does not answer health queries and another does. Requests
    /// that can be repeated safely are then sent to the other one too, and watches go on there.
    #[must_use]
    pub fn with_fast_failover(&self) -> Self {
        Self { has_fast_failover: true, ..self.clone() }
    }

    /// Asks nodes for their health, without a token. Requests begin at one that serves from now on.
    ///
    /// # Errors
    /// [`Error::Unreachable`]: none serves.
    pub async fn find_serving_node(&self) -> Result<(), Error> {
        let in_use = self.node_in_use();
        let mut asked = JoinSet::new();
        let ask = |asked: &mut JoinSet<_>, node: usize| {
            let (http, address) = (self.http.clone(), self.addresses[node].clone());
            asked.spawn(async move { (node, trouble(&http, &address, HEALTH_TIMEOUT).await) });
        };
        ask(&mut asked, in_use);
        let mut told = tokio::time::timeout(HEAD_START, asked.join_next()).await.ok().flatten();
        if matches!(told, Some(Ok((_, None)))) {
            return Ok(());
        }
        (0..self.addresses.len()).filter(|node| *node != in_use).for_each(|node| ask(&mut asked, node));
        let mut failures = Vec::new();
        loop {
            match told {
                Some(Ok((node, None))) => {
                    self.preferred.store(node, Ordering::Relaxed);
                    return Ok(());
                }
                Some(Ok((node, Some(reason)))) => {
                    failures.push(NodeFailure { address: self.addresses[node].as_str().to_owned(), reason });
                }
                Some(Err(_)) | None => {}
            }
            told = asked.join_next().await;
            if told.is_none() {
                return Err(Error::Unreachable { failures });
            }
        }
    }

    pub(crate) fn node_in_use(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Resolves once another node than this one is to be used; never without fast failover.
    pub(crate) async fn failed_over(&self, node: usize) {
        if !self.has_fast_failover || self.addresses.len() == 1 {
            return std::future::pending().await;
        }
        let mut pause = PAUSE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            if self.find_serving_node().await.is_ok() && self.node_in_use() != node {
                return;
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Sends a request, and once more after a failover. The first answer counts: the node that was left may only be slow.
    pub(crate) async fn hedged<F: Future>(&self, is_repeatable: bool, send: impl Fn() -> F) -> F::Output {
        if !is_repeatable || !self.has_fast_failover {
            return send().await;
        }
        let node = self.node_in_use();
        let second = async {
            self.failed_over(node).await;
            Box::pin(send()).await
        };
        tokio::select! {
            biased;
            done = send() => done,
            done = second => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::Request;
    use crate::testing::{Reply, Server};

    #[tokio::test]
    async fn a_write_leaves_a_node_that_hangs_and_keeps_its_key() {
        let hanging = Server::start([Reply::Hang, Reply::Hang]).await;
        let serving = Server::start([Reply::json(429, r#"{"serving":true}"#), Reply::json(200, "{}")]).await;
        let client = Client::builder().address(hanging.address()).address(serving.address()).build().unwrap();
        client.with_fast_failover().send(Request::put("a", json!({}))).await.unwrap();
        assert_eq!(serving.seen()[0].line, "GET /v1/sys/health HTTP/1.1");
        let key = conclave_proto::wire::HEADER_IDEMPOTENCY_KEY;
        assert_eq!(hanging.seen()[0].header(key).unwrap(), serving.seen()[1].header(key).unwrap());
    }

    #[tokio::test]
    async fn each_node_that_does_not_serve_is_named_with_its_reason() {
        let sealed = Server::start([Reply::json(503, r#"{"sealed":true}"#)]).await;
        let alone = r#"{"serving":false,"reasons":[{"message":"no majority"}]}"#;
        let alone = Server::start([Reply::json(474, alone)]).await;
        let client = Client::builder().address(sealed.address()).address(alone.address()).build().unwrap();
        let told = client.find_serving_node().await.unwrap_err().to_string();
        assert!(told.contains("it is sealed") && told.contains("no majority"), "{told}");
    }
}
