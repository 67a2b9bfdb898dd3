//! The volumes of this machine. The driver does not report an unmount, so Kubernetes is asked whether their pods still run.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Environment, OfflineCache};
use conclave_toolkit::failure::Failure;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::parameters::{Mount, Parameters};
use super::volume::{MaybeApi, Volume};
use crate::cache::{Persistence, Purpose, Refresh, Settings, TokenState, Upstream, connect, fingerprint};
use crate::disk_cache::{DiskCache, load_list, save_list};
use crate::kubernetes::api::Api;

const VOLUMES_MAX: usize = 10_000;
/// The pause between two rounds of checks over all pods.
const ROUND_PAUSE: Duration = Duration::from_secs(15);
/// The pause between the checks of two pods.
const POD_PAUSE: Duration = Duration::from_millis(200);
/// How long a volume is renewed without any sign of its pod.
const UNSEEN_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The record with the IDs of all volumes. The driver's last call about each volume is stored under the
/// volume's ID.
const INDEX: &[u8] = b"index";

pub struct Volumes {
    environment: Environment,
    api: MaybeApi,
    disk: Option<DiskCache>,
    /// The driver's last call about each volume, from which the volumes are resumed after a restart.
    calls: Option<OfflineCache>,
    settings: Settings,
    by_id: Mutex<BTreeMap<String, Arc<Volume>>>,
}

impl Volumes {
    /// Creates the set of volumes, and resumes the volumes from before a restart.
    pub fn open(
        environment: Environment,
        api: Result<Api, String>,
        disk: Option<DiskCache>,
        offline_max: Duration,
    ) -> Self {
        let settings = Settings {
            purpose: Purpose::Volume,
            offline_max: Arc::new(move |_| offline_max),
            refresh: Refresh::early(),
            scope: String::new(),
        };
        let calls = disk.as_ref().map(|disk| disk.part("csi volumes"));
        let volumes =
            Self { environment, api: Arc::new(api), disk, calls, settings, by_id: Mutex::default() };

        for id in load_list(volumes.calls.as_ref(), INDEX) {
            let call = load_list(volumes.calls.as_ref(), id.as_bytes());
            let Ok([attributes, target_path]) = <[String; 2]>::try_from(call) else { continue };
            let mount = Mount::parse(attributes, target_path).map_err(Failure::usage);
            match mount.and_then(|mount| volumes.find_or_add(&Arc::new(mount))) {
                Ok(volume) => volume.resume(),
                Err(failure) => warn!("A volume from before the restart is not renewed: {failure}"),
            }
        }
        volumes
    }

    /// Returns the volume that a call of the driver is about, and records the call for a restart.
    pub fn record_call(&self, mount: &Arc<Mount>) -> Result<Arc<Volume>, Failure> {
        let id = mount.volume_id();
        let is_new = !self.by_id.lock().contains_key(&id);
        let volume = self.find_or_add(mount)?;
        *volume.mount.lock() = Arc::clone(mount);
        *volume.seen_at.lock() = Instant::now();

        save_list(self.calls.clone(), id.as_bytes(), [mount.attributes.clone(), mount.target_path.clone()]);
        if is_new {
            self.save_index();
        }
        Ok(volume)
    }

    /// Returns the volume for `mount`. Opens a new volume if there is none, or if its connection has changed.
    fn find_or_add(&self, mount: &Arc<Mount>) -> Result<Arc<Volume>, Failure> {
        let id = mount.volume_id();
        let connection = mount.parameters.connection(self.environment.clone()).map_err(Failure::usage)?;

        // The connection's ID covers the contents of the certificate files, so that a new CA or client certificate is
        // used.
        let files = [&connection.ca_cert, &connection.client_cert]
            .map(|path| std::fs::read_to_string(path.as_ref()?).ok());
        let connection_id = fingerprint(format!("{connection:?} {files:?}").as_bytes());

        let mut by_id = self.by_id.lock();
        match by_id.get(&id) {
            // A volume whose login was refused or has failed is not reused. It is opened again, so that it logs
            // in at once with the token of this call.
            Some(known) if known.connection_id == connection_id && !known.is_locked_out() => {
                return Ok(Arc::clone(known));
            }
            None if by_id.len() >= VOLUMES_MAX => {
                return Err(Failure::refused(format!("a provider serves at most {VOLUMES_MAX} volumes")));
            }
            _ => {}
        }

        // Volumes with the same connection share a client, but each has its own token.
        let upstream = match by_id.values().find(|other| other.connection_id == connection_id) {
            Some(other) => Upstream { token: TokenState::new(None), ..other.upstream.clone() },
            None => Upstream::new(connect(connection)?, None),
        };
        let persistence = self.disk.as_ref().map_or_else(Persistence::default, |disk| Persistence {
            reads: Some(disk.part(&format!("csi {}", mount.parameters.account()))),
            ..disk.of_login(&format!("volume {id}"))
        });

        let mount = Arc::clone(mount);
        let api = Arc::clone(&self.api);
        let volume =
            Arc::new(Volume::open(mount, (upstream, connection_id), api, persistence, self.settings.clone()));
        by_id.insert(id, Arc::clone(&volume));
        Ok(volume)
    }

    fn save_index(&self) {
        save_list(self.calls.clone(), INDEX, self.by_id.lock().keys().cloned());
    }

    /// Ends the volumes whose pods are gone.
    pub async fn follow_pods(&self) -> Infallible {
        loop {
            tokio::time::sleep(ROUND_PAUSE).await;
            let ids = Vec::from_iter(self.by_id.lock().keys().cloned());
            for id in ids {
                tokio::time::sleep(POD_PAUSE).await;
                let Some(volume) = self.by_id.lock().get(&id).cloned() else { continue };
                if self.is_over(&volume).await {
                    self.by_id.lock().remove(&id);
                    volume.forget();
                    if let Some(calls) = &self.calls {
                        calls.forget(id.as_bytes());
                    }
                    self.save_index();
                }
            }
        }
    }

    /// Whether the volume can be removed. If its pod is gone, revokes its token first.
    async fn is_over(&self, volume: &Volume) -> bool {
        match self.pod_runs(&volume.last_mount().parameters).await {
            Ok(true) => *volume.seen_at.lock() = Instant::now(),
            Ok(false) => return volume.revoke().await,
            Err(reason) if volume.has_leases() => {
                let problem = "The provider cannot see the pod. Its leases are renewed for a day after the driver's last call";
                volume.warn("PodUnknown", &format!("{problem}: {reason}")).await;
            }
            Err(_) => {}
        }

        volume.warn_of_expiry().await;
        volume.seen_at.lock().elapsed() > UNSEEN_MAX
    }

    /// Whether the pod still runs. A later pod of the same name does not count.
    async fn pod_runs(&self, parameters: &Parameters) -> Result<bool, String> {
        let api = self.api.as_ref().as_ref()?;
        let pod = api.find(&parameters.pod_path()?).await.map_err(|failure| failure.to_string())?;
        Ok(pod.is_some_and(|pod| {
            pod["metadata"]["uid"] == *parameters.pod_uid
                && !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
        }))
    }
}
