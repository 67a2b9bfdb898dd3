//! `server -dev`: one node that initialises and unseals itself before it answers, and keeps nothing.
//!
//! It is the ordinary server on a temporary folder. It prints the same lines as Vault, because test suites
//! wait for them.

mod certificates;

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_api::cluster::init::{InitRequest, InitResult, UnsealRequest};
use conclave_api::system::MountRequest;
use conclave_kernel::{Operation, Query};
use conclave_proto::secret::Secret;
use conclave_schema::Response as _;
use serde_json::Value;

use self::certificates::Certificates;
use crate::config::{ApiTls, DevArgs};
use crate::failure::StartError;
use crate::pipeline::{Call, Service};
use crate::version;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_PAUSE: Duration = Duration::from_millis(2);

/// The setup of development mode. Dropping it removes its certificate files.
pub struct Dev {
    args: DevArgs,
    certificates: Option<Certificates>,
}

impl Dev {
    pub fn prepare(args: &DevArgs, folder: &Path) -> Result<Self, StartError> {
        if args.dev_tls != Some(true) {
            return Ok(Self { args: args.clone(), certificates: None });
        }

        let folder = args.dev_tls_cert_dir.as_deref().unwrap_or(folder);
        let certificates = Certificates::write(folder, &args.dev_tls_san)
            .map_err(|error| StartError::Dev(format!("no certificates in {}: {error}", folder.display())))?;
        Ok(Self { args: args.clone(), certificates: Some(certificates) })
    }

    pub fn tls(&self) -> ApiTls {
        self.certificates.as_ref().map_or(ApiTls::Disabled, Certificates::tls)
    }

    /// Initializes and unseals the node, mounts `secret/`, waits until the node is healthy, and prints the
    /// banner.
    pub async fn set_up(&self, service: &Arc<Service>, address: SocketAddr) -> Result<(), StartError> {
        let write = async |path, token, body| send(service, Operation::Write, path, token, body).await;

        let response = write("sys/init", None, InitRequest::with_shares(1, 1).to_body()).await?;
        let mut init =
            InitResult::from_json(&response).map_err(|error| StartError::Dev(error.to_string()))?;
        let share = Secret::new(init.keys_base64.pop().unwrap_or_default());
        let token = Secret::new(init.root_token);
        let unseal = UnsealRequest { key: share.expose().clone().into(), ..UnsealRequest::default() };
        write("sys/unseal", None, unseal.to_body()).await?;

        let version = if self.args.dev_kv_v1 == Some(true) { "1" } else { "2" };
        let mount = MountRequest {
            r#type: "kv".to_owned(),
            description: "key/value secret storage".to_owned(),
            options: [("version".to_owned(), version.to_owned())].into(),
            ..MountRequest::default()
        };
        if self.args.dev_no_kv != Some(true) {
            write("sys/mounts/secret", Some(&token), mount.to_body()).await?;
        }

        let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
        while let Err(error) = send(service, Operation::Read, "sys/health", None, Value::Null).await {
            if tokio::time::Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(READY_PAUSE).await;
        }

        let is_stored = self.args.dev_no_store_token != Some(true)
            && conclave_toolkit::token_file::store(token.expose())
                .inspect_err(|error| tracing::warn!(%error, "the root token is not stored"))
                .is_ok();
        // Ignore errors, because nobody may be reading standard output.
        drop(io::stdout().write_all(self.banner(address, &share, &token, is_stored).as_bytes()));
        Ok(())
    }

    fn banner(
        &self,
        address: SocketAddr,
        share: &Secret<String>,
        token: &Secret<String>,
        is_stored: bool,
    ) -> String {
        let url = format!("{}://{address}", if self.certificates.is_some() { "https" } else { "http" });
        let (product, prefix) = match conclave_toolkit::called_as() {
            Some("bao") => ("OpenBao", "BAO"),
            _ => ("Vault", "VAULT"),
        };
        let authority = self.certificates.as_ref().map(|files| files.authority().display());
        let authority =
            authority.map(|file| format!("    $ export {prefix}_CACERT='{file}'\n")).unwrap_or_default();
        let version = version::current();
        let stored = if is_stored { " The root token is in ~/.vault-token." } else { "" };
        format!(
            "==> {product} server configuration:\n\n\
             \x20            Api Address: {url}\n\
             \x20                Version: Conclave v{version}\n\n\
             ==> {product} server started! Log data will stream in below:\n\n\
             WARNING! dev mode is enabled! This node is unsealed, has a single unseal key,\n\
             and loses all data when it stops.{stored}\n\n\
             You may need to set the following environment variables:\n\n\
             \x20   $ export {prefix}_ADDR='{url}'\n{authority}\n\
             Unseal Key: {}\nRoot Token: {}\n\n\
             Development mode should NOT be used in production installations!\n\n",
            share.expose(),
            token.expose(),
        )
    }
}

/// Sends a request through the service as a client would, before any listener accepts requests.
async fn send(
    service: &Arc<Service>,
    operation: Operation,
    path: &str,
    token: Option<&Secret<String>>,
    body: Value,
) -> Result<Value, StartError> {
    let failed = |reason: String| StartError::Dev(format!("{path}: {reason}"));
    let call = Call::new(operation, path.to_owned(), Query::default(), uuid::Uuid::new_v4().to_string());
    let mut call = call.map_err(|failure| failed(failure.to_string()))?;
    call.headers.token = token.cloned();
    call.body = body.to_string().into();

    let answer = service.answer(&mut call).await;
    let body: Value = serde_json::from_slice(&answer.body.into_vault_bytes("")).unwrap_or_default();
    match answer.status {
        200 | 204 => Ok(body),
        _ => Err(failed(body.get("errors").unwrap_or(&body).to_string())),
    }
}
