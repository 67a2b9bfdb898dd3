//! Keeps Kubernetes Secrets up to date with their templates and paths, restarts the workloads that use them,
//! and records Events.

mod secret;
mod state;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_cloud::http::Method;
use conclave_proto::key_name;
use conclave_toolkit::failure::Failure;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::secret::{Data, SecretName, decode_data};
use self::state::State;
pub use self::values::Values;
use super::api::{Api, Severity};
use crate::cache::{Fault, Partition, Persistence, fingerprint};
use crate::config::{Kubernetes, KubernetesSecret, ObjectName};
use crate::login::Proof;
use crate::undelivered::Undelivered;

/// How often all Secrets are read back, because another client may have changed them. The interval grows with
/// the number of Secrets.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const CHECK_INTERVAL_PER_SECRET: Duration = Duration::from_millis(200);
/// Kubernetes keeps an Event for an hour, so a lasting failure is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// An annotation that is written together with new values, and removed once the workloads were restarted, so
/// that a crash in between loses no restart.
const RESTART_PENDING: &str = "conclave/restart-pending";
const RESTARTED_AT: &str = "conclave/restarted-at";
/// The name of the state record that lists all Secrets that were written. It also serves as the name of that
/// record's owner.
const INVENTORY: &str = "inventory";

/// What the sync knows about one Secret.
#[derive(Default)]
struct Status {
    /// The values that the workloads were last given.
    delivered: Option<Data>,
    /// Whether the Secret was seen to have the delivered values since the last check began.
    is_checked: bool,
    /// When an Event last reported a failure, or `None` if the Secret has been written since.
    reported_at: Option<Instant>,
    /// The keys that an Event has named as left out.
    refused_keys: BTreeSet<String>,
}

pub struct SecretSync<'s> {
    settings: &'s Kubernetes,
    api: Api,
    state: Option<State>,
    statuses: BTreeMap<SecretName, Status>,
    /// The UIDs of the Secrets that this sync has written, also with earlier configurations.
    inventory: BTreeMap<SecretName, Value>,
    check_at: Instant,
}

impl<'s> SecretSync<'s> {
    /// Loads the state from an earlier pod. Returns `None` if no Secret is configured.
    pub async fn open(settings: &'s Kubernetes, undelivered: &Undelivered) -> Result<Option<Self>, Failure> {
        if settings.secrets.is_empty() {
            return Ok(None);
        }

        let mut sync = Self {
            settings,
            api: Api::new(settings)?,
            state: None,
            statuses: BTreeMap::new(),
            inventory: BTreeMap::new(),
            check_at: Instant::now(),
        };
        let state = settings
            .state_secret
            .clone()
            .map(|name| SecretName { namespace: sync.api.namespace.clone(), name });

        // The name of the state Secret is taken too, so that no block overwrites that Secret.
        let mut names = BTreeSet::from_iter(state.clone());
        for name in settings.secrets.iter().map(|secret| sync.name(secret)) {
            undelivered.set(&name.to_string(), true);
            if let Some(name) = names.replace(name) {
                return Err(Failure::usage(format!(
                    "the {name} is configured twice: each would overwrite the other"
                )));
            }
        }

        if let Some(name) = state {
            sync.state = Some(State::open(sync.api.clone(), name, undelivered.clone()).await?);
        }
        if let Some(kept) =
            sync.inventory_partition().and_then(|partition| partition.find(INVENTORY.as_bytes()))
        {
            sync.inventory.extend(
                serde_json::from_slice::<Vec<(SecretName, Value)>>(&kept.content).unwrap_or_default(),
            );
        }
        Ok(Some(sync))
    }

    /// Makes `persistence` store the login and its leases in the state Secret, if one is configured.
    pub fn keep_state(&self, persistence: &mut Persistence, identity: &str) {
        if let Some(state) = &self.state {
            persistence.login = Some(state.partition(format!("login {identity}")));
            persistence.issued = Some(state.partition(format!("agent {identity}")));
        }
    }

    /// Returns a proof that logs in as the application, if `login_as` is configured. The application's
    /// service account then needs no rights in Kubernetes.
    pub fn proof(&self, role: &Value) -> Option<Proof> {
        let login = (self.api.clone(), self.settings.login_as.clone()?, role.clone());
        Some(Box::new(move || {
            let (api, (account, audience), role) = login.clone();
            Box::pin(async move {
                let token = api.request_token((&api.namespace, &account), Some(&audience), None).await;
                Ok(json!({ "role": role, "jwt": token.map_err(|failure| Fault::of_proof(&failure))? }))
            })
        }))
    }

    fn name(&self, secret: &KubernetesSecret) -> SecretName {
        let namespace = secret.namespace.as_ref().unwrap_or(&self.api.namespace).clone();
        SecretName { namespace, name: secret.name.clone() }
    }

    /// Returns the Secret's name for the log and for the agent's health report.
    pub fn title(&self, secret: &KubernetesSecret) -> String {
        self.name(secret).to_string()
    }

    pub fn check_at(&self) -> Instant {
        self.check_at
    }

    /// Begins a check if one is due, and returns whether it did. During a check, the next `put` of each
    /// Secret reads it back.
    pub fn begin_check_if_due(&mut self) -> bool {
        let is_due = self.check_at <= Instant::now();
        if is_due {
            let count = u32::try_from(self.settings.secrets.len()).unwrap_or(u32::MAX);
            self.check_at = Instant::now() + CHECK_INTERVAL.max(CHECK_INTERVAL_PER_SECRET * count);
            self.statuses.values_mut().for_each(|status| status.is_checked = false);
        }
        is_due
    }

    /// Creates, updates or repairs a Secret.
    pub async fn put(&mut self, secret: &KubernetesSecret, values: &Values) -> Result<(), Failure> {
        let name = self.name(secret);
        let status = self.statuses.entry(name.clone()).or_default();
        let is_delivered = status.delivered.as_ref().is_some_and(|delivered| values.matches(delivered));
        // The flag is cleared first, so that the Secret is read back again if the write fails.
        let was_checked = std::mem::take(&mut status.is_checked);
        if !was_checked || !is_delivered {
            let written = self.write(secret, values, is_delivered).await?;
            let uid = &written["metadata"]["uid"];
            if self.inventory.insert(name.clone(), uid.clone()).as_ref() != Some(uid) {
                self.save_inventory();
            }
            self.restart_if_pending(secret, written).await?;
        }

        let current = Status {
            delivered: Some(values.data.clone()),
            is_checked: true,
            reported_at: None,
            refused_keys: values.refused_keys.clone(),
        };
        let before = self.statuses.insert(name.clone(), current).unwrap_or_default();
        if before.reported_at.is_some() {
            self.api.event(name.reference(), Severity::Normal, "Synced", "The Secret is current again").await;
        }

        if !values.refused_keys.is_subset(&before.refused_keys) {
            let keys = Vec::from_iter(values.refused_keys.iter().map(|key| key_name::quoted(key))).join(", ");
            let message =
                format!("{}. Rename these keys, which are left out: {keys}", key_name::KUBERNETES_RULE);
            self.warn(&name, "KeysLeftOut", &message).await;
        }
        Ok(())
    }

    /// Writes the Secret, and records an Event if its values have changed. `is_delivered` means that the
    /// workloads already have these values, so any difference was made in Kubernetes.
    async fn write(
        &self,
        secret: &KubernetesSecret,
        values: &Values,
        is_delivered: bool,
    ) -> Result<Value, Failure> {
        let name = self.name(secret);
        let present = name.read(&self.api).await?;
        let unchanged = present.as_ref().map(decode_data).filter(|data| values.matches(data));
        let mut desired =
            name.desired_object(present.as_ref(), &secret.kind, unchanged.as_ref().unwrap_or(&values.data));
        if let Some(owner) = &secret.owner {
            desired["metadata"]["ownerReferences"] = json!([self.owner(&name.namespace, owner).await?]);
        }

        let differs = unchanged.is_none();
        if differs && !is_delivered && !secret.restart.is_empty() {
            desired["metadata"]["annotations"][RESTART_PENDING] = Timestamp::now().to_string().into();
        }
        let written = name.write(&self.api, present.as_ref(), desired).await?;

        if differs {
            info!("Wrote the Secret {}", secret.name);
            let (severity, reason, message) = if is_delivered {
                (
                    Severity::Warning,
                    "Repaired",
                    "The Secret was changed or deleted in Kubernetes: change it in Conclave",
                )
            } else if present.is_some() && secret.restart.is_empty() {
                (
                    Severity::Normal,
                    "Updated",
                    "Variables of running pods keep the old values: name their workloads in restart",
                )
            } else {
                (Severity::Normal, "Updated", "The Secret has new values")
            };
            self.api.event(name.reference(), severity, reason, message).await;
        }
        Ok(written)
    }

    /// Returns an owner reference, by which Kubernetes deletes the Secret together with its owner.
    async fn owner(&self, namespace: &str, owner: &ObjectName) -> Result<Value, Failure> {
        let found = self.api.find(&owner.path(namespace)).await?;
        let found = found.ok_or_else(|| {
            Failure::refused(format!("{owner} does not exist in the namespace {namespace}"))
        })?;
        Ok(
            json!({ "apiVersion": owner.version, "kind": owner.kind, "name": owner.name, "uid": found["metadata"]["uid"] }),
        )
    }

    /// Restarts the Secret's workloads if it is marked as pending. A retry sets the same annotation, and so
    /// restarts no workload twice.
    async fn restart_if_pending(&self, secret: &KubernetesSecret, mut written: Value) -> Result<(), Failure> {
        let annotations = written["metadata"]["annotations"].as_object_mut();
        let Some(at) = annotations.and_then(|all| all.remove(RESTART_PENDING)) else { return Ok(()) };

        let name = self.name(secret);
        // Each Secret has its own annotation, so that the retries for two Secrets do not undo each other.
        let key = format!("{RESTARTED_AT}-{}", &fingerprint(name.name.as_bytes())[..8]);
        let patch = json!({ "spec": { "template": { "metadata": { "annotations": { key: at } } } } });

        let mut outcome = Ok(());
        for workload in &secret.restart {
            match self.api.send_if_present(Method::PATCH, &workload.path(&name.namespace), Some(&patch)).await
            {
                Ok(Some(patched)) => match restart_obstacle(&patched["spec"]) {
                    None => info!("Restarted {workload} for the {name}"),
                    Some(obstacle) => {
                        let message = format!("Pods of {workload} keep the old values: {obstacle}");
                        self.warn(&name, "RestartDeferred", &message).await;
                    }
                },
                Ok(None) => self.warn(&name, "RestartFailed", &format!("{workload} does not exist")).await,
                Err(failure) => outcome = Err(failure.with_hint(&format!("{workload} keeps the old values"))),
            }
        }

        // The pending mark is removed only if no restart has failed.
        outcome?;
        self.api.send(Method::PUT, &name.path(), Some(&written)).await.map(drop)
    }

    /// Records a failure as an Event, unless a recent Event has reported one for this Secret.
    pub async fn report(&mut self, secret: &KubernetesSecret, failure: &Failure) {
        let name = self.name(secret);
        let status = self.statuses.entry(name.clone()).or_default();
        if status.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            status.reported_at = Some(Instant::now());
            self.api.event(name.reference(), Severity::Warning, "SyncFailed", &failure.to_string()).await;
        }
    }

    async fn warn(&self, name: &SecretName, reason: &str, message: &str) {
        warn!("{name}: {message}");
        self.api.event(name.reference(), Severity::Warning, reason, message).await;
    }

    /// Deletes a Secret whose source no longer exists, if pruning is on. A path that has had no value since
    /// the start may be misspelt, so its Secret is not deleted.
    pub async fn source_is_gone(&mut self, secret: &KubernetesSecret) -> Result<(), Failure> {
        let name = self.name(secret);
        if self.settings.prunes && self.statuses.get(&name).is_some_and(|status| status.delivered.is_some()) {
            self.delete(&name).await?;
            self.statuses.remove(&name);
        }
        Ok(())
    }

    /// Deletes the Secret that this sync has written. The UID precondition protects any other Secret of the
    /// same name.
    async fn delete(&self, name: &SecretName) -> Result<(), Failure> {
        let options = json!({ "preconditions": { "uid": self.inventory[name] } });
        if self.api.send_if_present(Method::DELETE, &name.path(), Some(&options)).await?.is_some() {
            info!("Deleted the {name}");
        }
        Ok(())
    }

    /// Deletes or abandons the Secrets of earlier configurations. If `are_all_current` is set, every state
    /// record that is still needed has been read, so the unused records are dropped too.
    pub async fn tidy(&mut self, are_all_current: bool) {
        let configured = BTreeSet::from_iter(self.settings.secrets.iter().map(|secret| self.name(secret)));
        for name in Vec::from_iter(self.inventory.keys().filter(|name| !configured.contains(name)).cloned()) {
            let deleted = if self.settings.prunes {
                self.delete(&name).await
            } else {
                Err(Failure::refused("prune is off"))
            };
            // After an outage the Secret stays in the inventory, so that the next check tries again.
            if deleted.as_ref().is_err_and(Failure::is_outage) {
                continue;
            }
            if let Err(failure) = deleted {
                let message = format!("The Secret is no longer kept current. Delete it yourself: {failure}");
                self.warn(&name, "Abandoned", &message).await;
            }
            self.inventory.remove(&name);
            self.save_inventory();
        }

        if are_all_current && let Some(state) = &self.state {
            state.drop_unused();
        }
    }

    fn inventory_partition(&self) -> Option<Partition> {
        Some(self.state.as_ref()?.partition(INVENTORY.to_owned()))
    }

    fn save_inventory(&self) {
        let Some(partition) = self.inventory_partition() else { return };
        let content = json!(Vec::from_iter(&self.inventory)).to_string();
        // The partition is a mirror in memory, so the write cannot fail.
        let _infallible = partition.keep(INVENTORY.as_bytes(), content.as_bytes());
    }
}

/// Returns why Kubernetes does not replace all pods of a workload whose template has changed, and the remedy.
fn restart_obstacle(spec: &Value) -> Option<&'static str> {
    let strategy = &spec["updateStrategy"];
    if spec["paused"] == true {
        Some("its rollout is paused. Resume it with kubectl rollout resume")
    } else if strategy["type"] == "OnDelete" {
        Some("its update strategy is OnDelete. Delete its pods")
    } else if strategy["rollingUpdate"]["partition"].as_u64().is_some_and(|partition| partition > 0) {
        Some("pods below its partition are not replaced. Delete them, or lower the partition")
    } else {
        None
    }
}
