//! Reaches the new node on this machine, and starts it if the package has installed it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use conclave_api::cluster::init::InitStatus;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;

use crate::session::Session;

/// The configuration that the Debian package installs.
const PACKAGED: &str = "/etc/conclave/conclave.toml";
const START_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);

/// Starts the package's service, if the command is meant for it and it does not run. The package does not start it,
/// because a server that ran already would miss the operator's first changes of its configuration.
pub async fn start_if_packaged(session: &Session) -> Result<(), Failure> {
    let client = session.client_of_new_node()?;
    if client.addresses() != [conclave_client::ADDRESS_DEFAULT] || !Path::new(PACKAGED).exists() {
        return Ok(());
    }
    let systemctl = |arguments: &[&str]| {
        let status = Command::new("systemctl").args(arguments).arg("conclave").stdin(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    if systemctl(&["--quiet", "is-active"]) || !systemctl(&["--no-ask-password", "enable", "--now"]) {
        return Ok(());
    }

    let began = Instant::now();
    while is_initialized(&client).await.is_err() && began.elapsed() < START_TIMEOUT {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

pub async fn is_initialized(client: &Client) -> Result<bool, Failure> {
    Ok(InitStatus::from_json(client.send(Request::get("sys/init")).await?.data())?.initialized)
}
