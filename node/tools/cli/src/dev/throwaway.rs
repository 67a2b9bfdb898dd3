//! A node that runs for the duration of one command. Its unseal key and root token never reach a disk, so
//! nobody can open the data that a crash leaves behind.

use std::path::Path;

use conclave_client::{Client, Environment};
use conclave_toolkit::failure::Failure;

use super::cluster_file::{Node, make_private_folder};
use super::process::{FirstStart, Servers};
use super::{Interrupt, api, bootstrap};

/// Starts an empty node, and runs `work` with a client that has the node's root token. The node calls no
/// other system.
pub async fn with_node<T>(work: impl AsyncFnOnce(Client) -> Result<T, Failure>) -> Result<T, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let folder = tempfile::Builder::new().prefix("conclave-rehearsal-").tempdir().map_err(unwritable)?;
    let mut servers = Servers::default();
    tokio::select! {
        done = async { work(start(folder.path(), &mut servers).await?).await } => done,
        () = interrupt.received() => Err(Failure::local("interrupted")),
    }
}

async fn start(folder: &Path, servers: &mut Servers) -> Result<Client, Failure> {
    let (api_port, cluster_port) = bootstrap::unused_ports(1)?[0];
    let mut node = Node {
        id: "rehearsal".to_owned(),
        api_addr: format!("https://127.0.0.1:{api_port}"),
        cluster_addr: format!("127.0.0.1:{cluster_port}"),
        pid: None,
        data_dir: folder.join("data"),
        log: folder.join("log"),
        zone: None,
    };

    make_private_folder(&node.data_dir)?;
    servers.start(&mut node, &FirstStart { rehearsal: Some(folder), ..FirstStart::default() })?;
    let token = bootstrap::open_first(&node, (1, 1), folder, servers).await?.root_token;
    let authority = api::authority_of(&node);

    // A server in a pod may omit the CA certificate and the token from the settings of its Kubernetes login, because it
    // reads them from its service account's files. To accept such settings in an import, this node needs those files too.
    std::fs::copy(&authority, folder.join("ca.crt")).map_err(unwritable)?;
    std::fs::write(folder.join("token"), "none").map_err(unwritable)?;

    let client = Client::builder().address(&node.api_addr).ca_cert(authority).token(token);
    Ok(client.environment(Environment::default()).build()?)
}

fn unwritable(error: impl std::fmt::Display) -> Failure {
    Failure::local(format!("cannot write to a temporary folder: {error}. Set TMPDIR to another one"))
}
