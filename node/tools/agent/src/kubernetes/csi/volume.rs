//! One volume of one pod: its login, and the cache that renews its secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_api::auth::KubernetesLogin;
use conclave_client::{ErrorCode, Request};
use conclave_toolkit::failure::Failure;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::objects::Mode;
use super::parameters::{Mount, Parameters};
use crate::cache::{
    Access, Cache, Cause, Fault, PROXY_CHECK_INTERVAL, Partition, Persistence, Query as _, Settings, Task,
    Upstream,
};
use crate::fetch::Fetched;
use crate::kubernetes::api::{Api, Severity};
use crate::login;
use crate::login::Method;
use crate::template::Query;

/// How long a mount waits for the cluster before it falls back to cached answers.
const FALLBACK_DELAY: Duration = Duration::from_secs(5);
/// The longest that a mount waits in any case.
const WAIT_MAX: Duration = Duration::from_secs(45);

/// The client for Kubernetes' API, or the reason why the provider has no such client.
pub type MaybeApi = Arc<Result<Api, String>>;

pub struct Volume {
    pub upstream: Upstream,
    /// Identifies the connection settings. Volumes with the same ID share their connections.
    pub connection_id: String,
    /// The driver's last call, which has the pod's newest token.
    pub mount: Arc<Mutex<Arc<Mount>>>,
    /// When the driver or Kubernetes last confirmed that the pod is there.
    pub seen_at: Mutex<Instant>,
    api: MaybeApi,
    persistence: Persistence,
    cache: Cache<Query>,
    /// The expiring credentials that the driver received last, by query.
    delivered: Mutex<BTreeMap<Query, Delivered>>,
    /// The Event reasons for which a warning was already given.
    warned: Mutex<BTreeSet<&'static str>>,
    login: Task,
}

struct Delivered {
    body: Bytes,
    /// Whether the driver has asked for the credential again, which shows that secret rotation is enabled.
    is_rotated: bool,
}

impl Volume {
    pub fn open(
        mount: Arc<Mount>,
        (upstream, connection_id): (Upstream, String),
        api: MaybeApi,
        persistence: Persistence,
        settings: Settings,
    ) -> Self {
        let method = Method::at("jwt", mount.parameters.mount());
        let mount = Arc::new(Mutex::new(mount));

        // Each login uses the pod's token from the driver's latest call.
        let newest = Arc::clone(&mount);
        let own_api = Arc::clone(&api);
        let proof: login::Proof = Box::new(move || {
            let mount = Arc::clone(&newest.lock());
            let api = Arc::clone(&own_api);
            Box::pin(async move {
                let token = token_of_pod(&mount.parameters, &api)
                    .await
                    .map_err(|failure| Fault::of_proof(&failure))?;
                Ok(KubernetesLogin { role: Some(mount.parameters.role.clone()), jwt: Some(token.into()) }
                    .to_body())
            })
        });

        Self {
            login: login::spawn(
                method,
                proof,
                upstream.clone(),
                persistence.clone(),
                Some(PROXY_CHECK_INTERVAL),
            ),
            cache: Cache::open(upstream.clone(), persistence.clone(), settings),
            seen_at: Mutex::new(Instant::now()),
            delivered: Mutex::default(),
            warned: Mutex::default(),
            upstream,
            connection_id,
            mount,
            api,
            persistence,
        }
    }

    pub fn last_mount(&self) -> Arc<Mount> {
        Arc::clone(&self.mount.lock())
    }

    /// Resumes the renewals from before a restart.
    pub fn resume(&self) {
        for (_, query) in &self.last_mount().objects {
            self.cache.resume(query);
        }
        self.note_delivery(false);
    }

    /// Whether the volume has no token for a reason other than an outage.
    pub fn is_locked_out(&self) -> bool {
        matches!(*self.upstream.token.access.borrow(), Access::Refused | Access::Failed)
    }

    /// Returns the response to each query of a mount request.
    pub async fn read(&self, mount: &Mount) -> Result<BTreeMap<Query, Value>, Fault> {
        let queries = BTreeSet::from_iter(mount.objects.iter().map(|(_, query)| query));
        self.cache.give_up(|query| queries.contains(query));

        let reads = futures::future::try_join_all(
            queries.into_iter().map(|query| self.read_one(query, &mount.parameters)),
        );
        let responses = tokio::time::timeout(WAIT_MAX, reads).await;

        // Pods of the same service account share their cached reads. These are meant only for an outage, so a
        // pod whose login has failed for another reason must not get them.
        if self.is_locked_out() {
            let mut fault = self.upstream.token.refusal();
            if fault.refusal == Some(ErrorCode::InvalidAudience) {
                fault.message +=
                    "\n  Set the parameter audience of the SecretProviderClass to the role's audience";
            }
            return Err(fault);
        }

        let responses =
            responses.map_err(|_| Fault::new(Cause::Outage, "no node has answered in time"))??;
        self.note_delivery(true);
        Ok(BTreeMap::from_iter(responses))
    }

    async fn read_one(&self, query: &Query, parameters: &Parameters) -> Result<(Query, Value), Fault> {
        self.cache.confirm(query);
        let hit = self.cache.answer_within(query, FALLBACK_DELAY).await?;
        if hit.is_stale && !self.is_locked_out() {
            warn!(
                "{}/{} gets the last known answer of {}",
                parameters.namespace,
                parameters.service_account,
                query.path()
            );
        }
        Ok((query.clone(), Fetched::decode(&hit.body).response))
    }

    /// Records the expiring credentials that the pod has. `is_call` is false when resuming after a restart.
    fn note_delivery(&self, is_call: bool) {
        let mut delivered = self.delivered.lock();
        for (query, answer) in self.cache.expiring() {
            let is_rotated = is_call && delivered.contains_key(&query);
            delivered.insert(query, Delivered { body: answer.body, is_rotated });
        }
    }

    pub fn has_leases(&self) -> bool {
        self.cache.expiring().iter().any(|(_, answer)| answer.lease.is_some())
    }

    /// Warns of a `filePermission` that is decimal but looks octal, such as 644. The mode is not corrected,
    /// because Vault's provider reads the number in the same way.
    pub async fn warn_of_modes(&self, mount: &Mount) {
        let mut problems = Vec::new();
        for (object, _) in &mount.objects {
            if let Some(Mode { bits, lacks_zero: true }) = object.file_permission {
                let name = &object.object_name;
                problems.push(format!(
                    "filePermission {bits} is decimal, and gives {name:?} the mode 0{bits:o}: write 0{bits}"
                ));
            }
        }
        if !problems.is_empty() {
            self.warn("DecimalPermission", &problems.join(". ")).await;
        }
    }

    /// Warns of each problem that will leave the pod with an expired or revoked credential.
    pub async fn warn_of_expiry(&self) {
        // A credential has been replaced in the cache, but the driver does not poll for the new one.
        let is_stranded = |(query, delivered): &(&Query, &Delivered)| {
            !delivered.is_rotated && self.cache.current(query).is_ok_and(|hit| hit.body != delivered.body)
        };
        let stranded = self.delivered.lock().iter().find(is_stranded).map(|(query, _)| query.path());
        if let Some(path) = stranded {
            let remedy = "restart the pod, and turn on the driver's enableSecretRotation";
            self.warn(
                "SecretExpiring",
                &format!(
                    "The secret from {path} expires, and the driver has not asked for its successor: {remedy}"
                ),
            )
            .await;
        }

        let has_credentials = !self.delivered.lock().is_empty();
        if has_credentials
            && self.upstream.connectivity.is_up()
            && let Some(failure) = self.upstream.token.login_failure()
        {
            self.warn("LoginFailed", &format!("The volume's secrets cannot be renewed: {failure}")).await;
        }

        if !self.has_leases() {
            return;
        }
        if self.persistence.issued.is_none() {
            self.warn(
                "LeasesNotKept",
                "The volume's leases would not survive a restart of the provider: give it -cache",
            )
            .await;
        }
        if self.is_copied_to_secret().await {
            let problem = "secretObjects shares one pod's lease with all pods, and the lease is revoked when that pod stops: use Conclave's sync for this secret";
            self.warn("LeaseShared", problem).await;
        }
    }

    /// Whether the class's `secretObjects` copy a leased credential of this volume into a Kubernetes Secret.
    async fn is_copied_to_secret(&self) -> bool {
        let mount = self.last_mount();
        let Parameters { namespace, class, .. } = &mount.parameters;
        let Ok(api) = &*self.api else { return false };
        if class.is_empty() {
            return false;
        }

        let path = format!(
            "/apis/secrets-store.csi.x-k8s.io/v1/namespaces/{namespace}/secretproviderclasses/{class}"
        );
        let class = api.find(&path).await.ok().flatten().unwrap_or_default();

        let leased = Vec::from_iter(
            self.cache
                .expiring()
                .into_iter()
                .filter(|(_, answer)| answer.lease.is_some())
                .map(|(query, _)| query),
        );
        let secrets = class["spec"]["secretObjects"].as_array().into_iter().flatten();
        secrets.filter_map(|secret| secret["data"].as_array()).flatten().any(|copied| {
            mount
                .objects
                .iter()
                .any(|(object, query)| copied["objectName"] == *object.object_name && leased.contains(query))
        })
    }

    /// Writes a warning to the log and as an Event of the pod, once for each reason.
    pub async fn warn(&self, reason: &'static str, message: &str) {
        if !self.warned.lock().insert(reason) {
            return;
        }

        let mount = self.last_mount();
        let Parameters { namespace, pod, .. } = &mount.parameters;
        warn!("Pod {namespace}/{pod}: {message}");
        if let Ok(api) = &*self.api {
            api.event(mount.parameters.pod_reference(), Severity::Warning, reason, message).await;
        }
    }

    /// Revokes the volume's token, and with it the leases. Returns false if the revocation must be retried.
    pub async fn revoke(&self) -> bool {
        self.login.stop();
        let Some(token) = self.upstream.token.token() else { return true };
        let Ok(client) = self.upstream.client.with_token(&token) else { return true };
        if !self.upstream.connectivity.is_up() {
            return false;
        }

        // If the cluster refuses the revocation, the token and its leases expire with their TTLs.
        let revocation = client.send(Request::post("auth/token/revoke-self", json!({})));
        !revocation.await.is_err_and(|error| Failure::from(error).is_outage())
    }

    /// Deletes the stored login and credentials. The cached reads stay for the account's next pod.
    pub fn forget(&self) {
        self.persistence.login.iter().chain(&self.persistence.issued).for_each(Partition::forget_all);
    }
}

/// Returns the token that the driver has passed for the pod, or else requests one from Kubernetes.
async fn token_of_pod(parameters: &Parameters, api: &Result<Api, String>) -> Result<String, Failure> {
    let not_passed = match parameters.token() {
        Ok(token) => return Ok(token),
        Err(reason) => reason,
    };

    let request = async {
        parameters.pod_path().map_err(Failure::usage)?;
        let api = api.as_ref().map_err(Failure::usage)?;
        let account = (&*parameters.namespace, &*parameters.service_account);
        api.request_token(account, parameters.audience(), Some(parameters.pod_reference())).await
    };
    request.await.map_err(|failure| {
        Failure::refused(format!("{not_passed}\n  {failure}")).with_outcome(failure.outcome())
    })
}
