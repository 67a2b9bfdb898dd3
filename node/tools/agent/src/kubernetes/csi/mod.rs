//! A provider for the Secrets Store CSI driver. Pods get secrets as the files of a volume, and log in with
//! their own token.
//!
//! The driver runs as root on the node, and is trusted to say which pod a volume belongs to. So a pod that
//! starts while the cluster does not respond gets the files that its service account had before.

mod objects;
mod parameters;
mod volume;
mod volumes;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use conclave_client::Environment;
use conclave_proto::csi::csi_driver_provider_server::{CsiDriverProvider, CsiDriverProviderServer};
use conclave_proto::csi::{
    File, MountRequest, MountResponse, ObjectVersion, VersionRequest, VersionResponse,
};
use conclave_toolkit::failure::Failure;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tonic::{Response, Status};

use self::parameters::Mount;
use self::volumes::Volumes;
use super::api::Api;
use crate::cache::{Cause, Fault};
use crate::config::Kubernetes;
use crate::disk_cache::DiskCache;
use crate::{file, shutdown};

const OFFLINE_MAX: &str = "24h";
/// The pause after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Args)]
pub struct Csi {
    /// Socket on which the driver calls; its name is the provider of a SecretProviderClass
    #[arg(
        long,
        value_name = "PATH",
        default_value = "/etc/kubernetes/secrets-store-csi-providers/conclave.sock"
    )]
    endpoint: PathBuf,
    /// Folder for logins, leases and the last secrets, encrypted: for a restart, and for pods that start while no node responds
    #[arg(long, value_name = "FOLDER")]
    cache: Option<PathBuf>,
    /// Maximum age of the cached secrets
    #[arg(long, value_name = "DURATION", default_value = OFFLINE_MAX)]
    offline_max: String,
    /// Kubernetes' API, which is asked whether a pod still runs, and for its token if the driver passes none [default: as in a pod]
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// PEM file with the CA certificate of the Kubernetes API [default: as in a pod]
    #[arg(long, value_name = "FILE")]
    kubernetes_ca_cert: Option<PathBuf>,
    /// File with the provider's own token for the Kubernetes API [default: as in a pod]
    #[arg(long, value_name = "FILE")]
    kubernetes_token_path: Option<PathBuf>,
}

struct Provider {
    volumes: Arc<Volumes>,
    /// A file's version is its HMAC under this key, so that it reveals nothing about the content.
    key: hmac::Key,
}

pub async fn run(args: Csi, environment: Environment) -> Result<(), Failure> {
    let offline_max = conclave_proto::duration::parse(&args.offline_max)
        .map_err(|_| Failure::usage("--offline-max must be a duration, such as 24h, or 0"))?;
    let cache = args.cache.map(|folder| DiskCache::open(&folder)).transpose()?;
    let key = match &cache {
        Some(cache) => cache.key_for("csi versions"),
        None => hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
    };

    let kubernetes = Kubernetes {
        host: args.kubernetes_host,
        ca_cert: args.kubernetes_ca_cert,
        token_path: args.kubernetes_token_path,
        ..Kubernetes::default()
    };
    let api = Api::new(&kubernetes).map_err(|failure| failure.to_string());
    let volumes = Arc::new(Volumes::open(environment, api, cache, offline_max));
    let provider = Provider { volumes: Arc::clone(&volumes), key };

    let path = &args.endpoint;
    let fault =
        |error: std::io::Error| Failure::local(format!("cannot listen on {}: {error}", path.display()));
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(fault)?;
    }
    let listener = file::listen(path).map_err(fault)?;

    let service = TowerToHyperService::new(CsiDriverProviderServer::new(provider));
    let serving = async {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let connection = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(connection.serve_connection(TokioIo::new(stream), service.clone()));
        }
    };

    tokio::select! {
        () = serving => {}
        never = volumes.follow_pods() => match never {},
        () = shutdown::requested() => {}
    }
    let _gone = std::fs::remove_file(path);
    Ok(())
}

#[tonic::async_trait]
impl CsiDriverProvider for Provider {
    async fn version(&self, _: tonic::Request<VersionRequest>) -> Result<Response<VersionResponse>, Status> {
        Ok(Response::new(VersionResponse {
            version: "v1alpha1".to_owned(),
            runtime_name: "conclave".to_owned(),
            runtime_version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }

    async fn mount(&self, request: tonic::Request<MountRequest>) -> Result<Response<MountResponse>, Status> {
        let request = request.into_inner();
        let mount = Arc::new(
            Mount::parse(request.attributes, request.target_path).map_err(Status::invalid_argument)?,
        );
        let mode: i32 = serde_json::from_str(&request.permission)
            .map_err(|_| Status::invalid_argument("the permission is not a number"))?;

        self.files(&mount, mode).await.map(Response::new).map_err(|fault| {
            let reason =
                format!("{}/{}: {fault}", mount.parameters.namespace, mount.parameters.service_account);
            warn!("No volume for {reason}");
            // The status shows the driver whether a retry may help.
            if fault.cause == Cause::Outage {
                Status::unavailable(reason)
            } else {
                Status::permission_denied(reason)
            }
        })
    }
}

impl Provider {
    /// Reads the secrets of a volume, and returns its files. `mode` is for files that have no mode of their own.
    async fn files(&self, mount: &Arc<Mount>, mode: i32) -> Result<MountResponse, Fault> {
        let volume = self.volumes.record_call(mount)?;
        let responses = volume.read(mount).await?;
        volume.warn_of_modes(mount).await;

        let mut answer = MountResponse::default();
        for (object, query) in &mount.objects {
            let contents = object.content(&responses[query])?;
            let version = hmac::sign(&self.key, &[object.object_name.as_bytes(), b"\0", &contents].concat());
            answer.object_version.push(ObjectVersion {
                id: format!("{}:{}:{}", object.object_name, object.secret_path, object.method),
                version: URL_SAFE_NO_PAD.encode(version),
            });
            answer.files.push(File {
                path: object.object_name.clone(),
                mode: object.file_permission.map_or(mode, |own| own.bits),
                contents: contents.into(),
            });
        }
        Ok(answer)
    }
}
