//! `conclave operator recover-root`: gets a root token for an operator who has a running node's data and its seal.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use conclave_api::cluster::offline::RecoveredRootToken;
use conclave_proto::duration::format_short_s;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::own_node::OwnNode;
use serde_json::{Map, Value};

use crate::local::RecoverRoot;
use crate::output::Report;
use crate::session::Session;

#[derive(Args)]
pub struct RootRecovery {
    /// The node's configuration, as for "server"; can be repeated. The server's variables count too
    #[arg(long, value_name = "FILE|FOLDER")]
    config: Vec<PathBuf>,
    /// The node's data directory, if the configuration does not name it
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The node's key file, if the configuration does not name it
    #[arg(long, value_name = "FILE")]
    seal_key_file: Option<PathBuf>,
}

impl RootRecovery {
    pub fn is_given(&self) -> bool {
        !self.config.is_empty() || self.data_dir.is_some() || self.seal_key_file.is_some()
    }
}

/// Proves to the running node that the caller has its data and its seal. The proof authorises `promotion` if
/// that is given, and otherwise a new root token.
pub async fn prove(
    args: RootRecovery,
    session: &Session,
    recover: RecoverRoot,
    promotion: Option<Map<String, Value>>,
) -> Result<Value, Failure> {
    let environment = session.environment()?;
    // An address from the environment may be a load balancer's, so the listener that `-config` describes is
    // tried first, unless an address is given by a flag.
    let prefers_config = !args.config.is_empty() && !session.has_address_flag();
    let tries_listener = environment.addresses.is_empty() || prefers_config;

    let mut flags: Vec<_> = args.config.into_iter().map(|path| ("--config", path)).collect();
    flags.extend(args.data_dir.map(|path| ("--data-dir", path)));
    flags.extend(args.seal_key_file.map(|path| ("--seal-key-file", path)));
    let own = OwnNode {
        server_flags: flags
            .into_iter()
            .flat_map(|(flag, path)| [OsString::from(flag), path.into()])
            .collect(),
        tries_listener,
        addresses: environment.addresses,
        client_cert: environment.client_cert,
        client_key: environment.client_key,
        promotion,
    };

    let done = tokio::task::spawn_blocking(move || recover(&own)).await;
    let done = done.map_err(|error| Failure::local(format!("the recovery stopped early: {error}")))?;
    done.map_err(Failure::refused)
}

pub async fn run(args: RootRecovery, session: &Session, recover: RecoverRoot) -> Result<Report, Failure> {
    let made = prove(args, session, recover, None).await?;
    let RecoveredRootToken { token, ttl, .. } = RecoveredRootToken::from_json(&made)?;
    let hint = format!(
        "This root token expires in {}, with its child tokens. Repair a login, and then revoke it: conclave token revoke -self",
        format_short_s(ttl.cast_signed())
    );
    let report = Report::new(format!("{token}\n"), &made);
    Ok(report.with_fields(made.as_object().cloned().unwrap_or_default()).with_hint(hint))
}
