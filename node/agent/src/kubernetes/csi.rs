//! A provider for the Secrets Store CSI driver: pods get secrets as files of a volume, by their own token.
//!
//! The driver is root on the node and says whose volume it is. So a pod that starts while no cluster responds gets the files that
//! its service account had before.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clap::Args;
use conclave_client::{Client, Environment, Method, Request};
use conclave_proto::csi::csi_driver_provider_server::{CsiDriverProvider, CsiDriverProviderServer};
use conclave_proto::csi::{
    File, MountRequest, MountResponse, ObjectVersion, VersionRequest, VersionResponse,
};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::{Response, Status};

use super::api::Api;
use super::parameters::{Object, Parameters};
use crate::config::Kubernetes;
use crate::disk_cache::DiskCache;
use crate::{file, shutdown};

const OFFLINE_MAX: &str = "24h";
/// The fraction of a token's TTL for which further pods of the same service account reuse it.
const TOKEN_PART: f64 = 0.5;
const SESSIONS_MAX: usize = 10_000;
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
    /// Folder for the last secrets of each service account, encrypted, for pods that start while no node responds
    #[arg(long, value_name = "FOLDER")]
    cache: Option<PathBuf>,
    /// How old these may be
    #[arg(long, value_name = "DURATION", default_value = OFFLINE_MAX)]
    offline_max: String,
    /// Kubernetes' API, which is asked for a pod's token if the driver passes none [default: as in a pod]
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// PEM file with the authority of that API [default: as in a pod]
    #[arg(long, value_name = "FILE")]
    kubernetes_ca_cert: Option<PathBuf>,
    /// File with the provider's own token for that API [default: as in a pod]
    #[arg(long, value_name = "FILE")]
    kubernetes_token_path: Option<PathBuf>,
}

struct Provider {
    environment: Environment,
    kubernetes: Kubernetes,
    cache: Option<DiskCache>,
    /// A file's version is its HMAC under this key, so that it reveals nothing about the content.
    key: hmac::Key,
    /// By service account, role and cluster.
    sessions: Mutex<HashMap<String, (Client, Instant)>>,
}

pub async fn run(args: Csi, environment: Environment) -> Result<(), Failure> {
    let offline_max = conclave_proto::duration::parse(&args.offline_max)
        .map_err(|_| Failure::usage("--offline-max must be a duration, such as 24h, or 0"))?;
    let cache = args.cache.map(|folder| DiskCache::open(&folder, offline_max)).transpose()?;
    let key = match &cache {
        Some(cache) => cache.key_for("csi versions"),
        None => hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
    };
    let kubernetes = Kubernetes {
        host: args.kubernetes_host,
        ca_cert: args.kubernetes_ca_cert,
        token_path: args.kubernetes_token_path,
        secrets: Vec::new(),
    };
    let provider = Provider { environment, kubernetes, cache, key, sessions: Mutex::default() };
    let path = &args.endpoint;
    let fault =
        |error: std::io::Error| Failure::local(format!("cannot listen on {}: {error}", path.display()));
    path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(fault)?;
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
        let (parameters, objects) =
            Parameters::parse(&request.attributes).map_err(Status::invalid_argument)?;
        let mode: i32 = serde_json::from_str(&request.permission)
            .map_err(|_| Status::invalid_argument("the permission is no number"))?;
        match self.files(&parameters, &objects, mode).await {
            Ok(answer) => Ok(Response::new(answer)),
            Err(failure) => {
                let owner = format!("{}/{}", parameters.namespace, parameters.service_account);
                let reason = format!("{owner}: {failure}");
                warn!("No volume for {reason}");
                // The status shows the driver whether a retry may help.
                Err(if failure.is_outage() {
                    Status::unavailable(reason)
                } else {
                    Status::permission_denied(reason)
                })
            }
        }
    }
}

impl Provider {
    async fn files(
        &self,
        parameters: &Parameters,
        objects: &[Object],
        mode: i32,
    ) -> Result<MountResponse, Failure> {
        let cached = self.cached(parameters);
        let mut is_cached = cached.is_some();
        let mut client = match cached {
            Some(client) => client,
            None => self.log_in(parameters).await?,
        };
        let mut answer = MountResponse::default();
        let mut read: HashMap<String, Value> = HashMap::new();
        for object in objects {
            let request = json!([object.secret_path, object.method, object.secret_args]).to_string();
            if !read.contains_key(&request) {
                let mut found = fetch(&client, object).await;
                if is_cached && found.as_ref().is_err_and(Failure::is_refusal) {
                    // The cached token may have been revoked.
                    self.sessions.lock().remove(&session(parameters));
                    (client, is_cached) = (self.log_in(parameters).await?, false);
                    found = fetch(&client, object).await;
                }
                read.insert(request.clone(), found?);
            }
            let contents = content(object, &read[&request])?;
            let version = hmac::sign(&self.key, &[object.object_name.as_bytes(), b"\0", &contents].concat());
            answer.object_version.push(ObjectVersion {
                id: format!("{}:{}:{}", object.object_name, object.secret_path, object.method),
                version: URL_SAFE_NO_PAD.encode(version),
            });
            answer.files.push(File {
                path: object.object_name.clone(),
                mode: object.file_permission.unwrap_or(mode),
                contents: contents.into(),
            });
        }
        Ok(answer)
    }

    /// The client of an earlier pod of the same service account.
    fn cached(&self, parameters: &Parameters) -> Option<Client> {
        let sessions = self.sessions.lock();
        let (client, ends_at) = sessions.get(&session(parameters))?;
        (Instant::now() < *ends_at).then(|| client.clone())
    }

    async fn token_of_pod(&self, parameters: &Parameters) -> Result<String, Failure> {
        if let Some(token) = parameters.token() {
            return Ok(token);
        }
        let request = async {
            let (path, body) = parameters.token_request().map_err(Failure::refused)?;
            let answer = Api::new(&self.kubernetes)?
                .send(conclave_cloud::http::Method::POST, &path, Some(&body))
                .await?;
            let token = answer["status"]["token"].as_str().map(str::to_owned);
            token.ok_or_else(|| Failure::refused("Kubernetes has answered without a token"))
        };
        request.await.map_err(|failure| {
            failure.with_hint(
                "The driver passes no token of the pod: add the audience to tokenRequests of the CSIDriver, or allow the provider to \
                 create serviceaccounts/token",
            )
        })
    }

    /// A client that is logged in as the pod, or that answers from what its service account has read before.
    async fn log_in(&self, parameters: &Parameters) -> Result<Client, Failure> {
        let mut client = client(parameters, self.environment.clone())?;
        if let Some(cache) = &self.cache {
            client = client.with_offline_cache(cache.part(&format!("csi {}", account(parameters))));
        }
        let body = json!({ "role": parameters.role, "jwt": self.token_of_pod(parameters).await? });
        let mount = parameters.mount.trim_matches('/');
        let mount = mount.strip_prefix("auth/").unwrap_or(mount);
        let answer = match client.send(Request::put(format!("auth/{mount}/login"), body)).await {
            Ok(answer) => answer,
            Err(error) if error.is_outage() && self.cache.is_some() => {
                warn!(
                    "No node responds, so {}/{} gets the files of before",
                    parameters.namespace, parameters.service_account
                );
                return Ok(client.offline());
            }
            Err(error) => return Err(error.into()),
        };
        let client = client.with_token(&token_of(&answer)?)?;
        let ttl = answer.auth().and_then(|auth| auth["lease_duration"].as_u64()).unwrap_or_default();
        let ends_at = Instant::now() + Duration::from_secs(ttl).mul_f64(TOKEN_PART);
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX {
            sessions.retain(|_, (_, ends_at)| Instant::now() < *ends_at);
        }
        sessions.insert(session(parameters), (client.clone(), ends_at));
        Ok(client)
    }
}

/// The owner of the cached files.
fn account(parameters: &Parameters) -> String {
    let Parameters { namespace, service_account, role, mount, address, .. } = parameters;
    format!("{namespace} {service_account} {role} {mount} {address}")
}

/// Volumes with the same session key share a login.
fn session(parameters: &Parameters) -> String {
    format!("{} {} {}", account(parameters), parameters.audience, parameters.client_cert)
}

fn client(parameters: &Parameters, environment: Environment) -> Result<Client, Failure> {
    let path = |text: &str| Some(text).filter(|text| !text.is_empty()).map(|text| Path::new(text).to_owned());
    let mut environment = Environment { token: None, ..environment };
    environment.ca_cert = path(&parameters.ca_cert).or(environment.ca_cert);
    environment.ca_path = path(&parameters.ca_path).or(environment.ca_path);
    environment.client_cert = path(&parameters.client_cert).or(environment.client_cert);
    environment.client_key = path(&parameters.client_key).or(environment.client_key);
    environment.skip_verify |= parameters.skips_verify().map_err(Failure::usage)?;
    let mut builder = Client::builder().address(&parameters.address).timeout(Duration::from_secs(20));
    if !parameters.server_name.is_empty() {
        builder = builder.server_name(&parameters.server_name);
    }
    Ok(builder.environment(environment).build()?)
}

async fn fetch(client: &Client, object: &Object) -> Result<Value, Failure> {
    let (path, query) = object.secret_path.split_once('?').unwrap_or((&object.secret_path, ""));
    let path = path.trim_start_matches('/');
    let method = match object.method.to_uppercase().as_str() {
        "" | "GET" => Method::Get,
        "POST" => Method::Post,
        "PUT" => Method::Put,
        _ => return Err(Failure::usage(format!("method {:?} must be GET, POST or PUT", object.method))),
    };
    let mut request = Request::new(method, path.strip_prefix("v1/").unwrap_or(path));
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        request = request.query(name, value);
    }
    if let Some(fields) = &object.secret_args {
        request = request.body(fields.clone().into());
    }
    let answer = client.send(request).await.map_err(|error| Failure::at(path, error))?;
    Ok(answer.into_body())
}

/// One field, or the whole answer as JSON.
fn content(object: &Object, answer: &Value) -> Result<Vec<u8>, Failure> {
    let name = &object.object_name;
    if object.secret_key.is_empty() {
        return Ok(answer.to_string().into());
    }
    let data = &answer["data"];
    // KV version 2 nests the fields one level deeper.
    let fields = if data["data"].is_object() { &data["data"] } else { data };
    let text = match &fields[&object.secret_key] {
        Value::Null => {
            return Err(Failure::refused(format!("{name}: the secret has no field {:?}", object.secret_key)));
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let decoded = match object.encoding.as_str() {
        "" | "utf-8" => Some(text.into_bytes()),
        "base64" => STANDARD.decode(text.trim().replace(['\r', '\n'], "")).ok(),
        "hex" => hex::decode(text.trim()).ok(),
        other => {
            return Err(Failure::usage(format!("{name}: encoding {other:?} must be utf-8, base64 or hex")));
        }
    };
    decoded.ok_or_else(|| {
        Failure::refused(format!("{name}: the field {:?} is not {}", object.secret_key, object.encoding))
    })
}
