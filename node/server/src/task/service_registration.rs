//! `service_registration "kubernetes"`: keeps labels on this node's pod that show its state. Services select
//! pods by them.
//!
//! The labels are `vault-initialized`, `vault-sealed` and `vault-version`, as in `sys/health` but with `-` for `+`,
//! `vault-active`, which is true at an unsealed leader, and `vault-perf-standby`, which is always false. Each also
//! exists with `openbao-`. A node that stops labels its pod as sealed and not active.
//!
//! The pod is `pod_name` in `namespace`, or `VAULT_K8S_POD_NAME` in `VAULT_K8S_NAMESPACE`, or else the host's name in
//! the namespace of the service account. That account must be allowed to `patch` pods. If the labels cannot be set, the
//! node logs why, serves as usual, and retries.

use std::time::Duration;

use conclave_proto::backoff::Backoff;
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::ServiceRegistration;
use crate::membership::kubernetes::{Kubernetes, Method};
use crate::node::Node;
use crate::routes::status;
use crate::telemetry::jobs::JobError;

/// How often the node's state is checked. A check needs no request to Kubernetes.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often labels that have not changed are set again, in case somebody has removed them.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a node that stops waits for Kubernetes.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Kubernetes' limit for the value of a label.
const LABEL_BYTES_MAX: usize = 63;

#[derive(Clone, Copy, PartialEq, Eq)]
struct State {
    initialized: bool,
    sealed: bool,
    active: bool,
}

impl State {
    /// Returns the node's state as `sys/health` reports it.
    fn from_node(node: &Node) -> Self {
        let cluster = node.cluster().filter(|cluster| cluster.is_initialized());
        let unsealed = cluster.as_ref().filter(|cluster| !cluster.seal.is_sealed());
        Self {
            initialized: cluster.is_some() || node.rejoining().is_some() || node.is_starting(),
            sealed: unsealed.is_none(),
            active: unsealed.is_some_and(|cluster| status::leads(cluster) && !cluster.fence.is_fenced()),
        }
    }

    /// Returns the labels that Vault's and OpenBao's charts use.
    fn labels(self) -> Map<String, Value> {
        let mut version = status::version().replace('+', "-");
        version.truncate(LABEL_BYTES_MAX);
        let labels = [
            ("active", self.active.to_string()),
            ("initialized", self.initialized.to_string()),
            ("perf-standby", false.to_string()),
            ("sealed", self.sealed.to_string()),
            ("version", version),
        ];
        let for_product =
            |product| labels.clone().map(|(name, text)| (format!("{product}-{name}"), text.into()));
        ["vault", "openbao"].into_iter().flat_map(for_product).collect()
    }
}

/// Keeps the pod's labels current until `stopping` turns true. No failure ends this task or the node.
pub async fn run(node: &Node, mut stopping: watch::Receiver<bool>) {
    let Some(settings) = &node.config.service_registration else { return };
    let mut pod = Pod { node, settings, kubernetes: None };
    tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => {}
        () = pod.keep_labelled() => {}
    }

    // A container that is started again in this pod must not count as the active node meanwhile.
    let stopped = State { sealed: true, active: false, ..State::from_node(node) };
    if !matches!(tokio::time::timeout(STOP_TIMEOUT, pod.label(stopped)).await, Ok(Ok(()))) {
        tracing::warn!("the pod's labels could not be updated to show that this node has stopped");
    }
}

struct Pod<'a> {
    node: &'a Node,
    settings: &'a ServiceRegistration,
    kubernetes: Option<Kubernetes>,
}

impl Pod<'_> {
    async fn keep_labelled(&mut self) {
        let job = self.node.jobs.add_own("labelling the pod");
        let mut backoff = Backoff::new(CHECK_INTERVAL * 2, RETRY_PAUSE_MAX);
        loop {
            let state = State::from_node(self.node);
            let wait = if job.note(self.label(state).await.map_err(JobError::Lasting)).is_some() {
                backoff.reset();
                REFRESH_INTERVAL
            } else {
                backoff.pause()
            };

            let again = Instant::now() + wait;
            while Instant::now() < again && State::from_node(self.node) == state {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Sets the pod's labels to `state`, and checks that they were set.
    async fn label(&mut self, state: State) -> Result<(), String> {
        // The client is created anew after a failure, because the pod's files may have been missing or
        // outdated.
        let kubernetes = match self.kubernetes.take() {
            Some(kubernetes) => kubernetes,
            None => Kubernetes::in_pod(&self.node.config.service_account_dir)
                .map_err(|error| error.to_string())?,
        };

        let namespace = self.settings.namespace.as_deref().unwrap_or(kubernetes.namespace());
        let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let name = self.settings.pod_name.as_deref().unwrap_or(&host_name);
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");

        let labels = state.labels();
        let patch = json!({ "metadata": { "labels": labels } });
        let answer = kubernetes.request(Method::PATCH, &path, Some(&patch)).await;
        match answer.map_err(|error| error.to_string())? {
            (200, pod) if labels.iter().all(|(name, text)| pod["metadata"]["labels"][name] == *text) => {}
            (200, _) => return Err("Kubernetes accepted the change, but the pod has other labels".to_owned()),
            (403, _) => {
                return Err(format!("the service account needs the right to patch pods in {namespace}"));
            }
            (404, _) => {
                return Err(format!("there is no pod {name} in {namespace}: set pod_name and namespace"));
            }
            (status, _) => return Err(format!("Kubernetes answered with the status {status}")),
        }

        self.kubernetes = Some(kubernetes);
        Ok(())
    }
}
