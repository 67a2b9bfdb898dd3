//! Identifies the callers of requests for the fair queues. The lookup is made only for a request that needs a
//! scarce resource.

use std::net::SocketAddr;
use std::sync::Arc;

use super::call::Call;
use super::{Service, plan, quotas};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::fair::{Caller, Resource, Turn};
use crate::node::connections::network_of;

/// Identifies the caller of a request for the fair queues. This node's state may lag, which is harmless: the
/// result decides a place in a queue, and no right.
pub fn queue_caller(cluster: &Cluster, call: &Call) -> Arc<Caller> {
    if quotas::login_method(cluster, call).is_none() {
        return identify_holder(cluster, call.token().unwrap_or_default(), call.client);
    }
    let role = quotas::role_of_login(cluster, call).map(|role| format!(" ({role})")).unwrap_or_default();
    stranger(cluster, &format!("{}{role}", call.path.to_lowercase()), call.client)
}

/// Returns the caller who holds `credential`, or a stranger if it is not a valid token.
fn identify_holder(cluster: &Cluster, credential: &str, client: Option<SocketAddr>) -> Arc<Caller> {
    match plan::look_up_token(cluster, credential, client.map(|client| client.ip())) {
        Ok(token) => Caller::of_token(&token),
        // The prefix keeps an invalid credential from passing for the path of a login.
        Err(_) => stranger(cluster, &format!("credential {credential}"), client),
    }
}

/// Returns the caller for a client without a valid token, from its address and the identity that it claims.
fn stranger(cluster: &Cluster, claim: &str, client: Option<SocketAddr>) -> Arc<Caller> {
    let Some(client) = client else { return Caller::node() };
    cluster.queues.logins.caller((network_of(client.ip()), client.port()), claim)
}

impl Service {
    /// Waits until a large body may be read. A node without a cluster has no queues.
    pub async fn body_turn(
        &self,
        credential: &str,
        client: Option<SocketAddr>,
        bytes: usize,
    ) -> Result<Option<Turn>, Failure> {
        let enter = |cluster: Arc<Cluster>| {
            cluster.queues.enter(Resource::Bodies, &identify_holder(&cluster, credential, client), bytes)
        };
        let Some(turn) = self.node.cluster().map(enter) else { return Ok(None) };
        turn.wait().await.map(Some)
    }
}
