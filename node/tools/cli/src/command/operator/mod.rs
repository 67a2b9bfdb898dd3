//! `conclave operator`: initialises, unseals, seals, rotates keys, backs up and recovers.

mod activate;
pub mod cluster;
pub mod generate_root;
mod lost;
mod pgp_keys;
mod quorum;
mod raft;
mod recover;
mod recover_root;
mod rekey;
mod seals;
mod site;
pub mod snapshot;
mod static_seal;
pub mod status;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_api::cluster::init::{
    CheckShareRequest, CheckedShare, InitRequest, InitResult, InitStatus, UnsealRequest,
};
use conclave_api::cluster::seals::EncryptionKeyStatus;
use conclave_client::{Client, Request};
use conclave_schema::{Encode as _, Response};
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use self::activate::Activate;
use self::generate_root::GenerateRoot;
use self::raft::Raft;
use self::recover::Recovery;
use self::recover_root::RootRecovery;
use self::rekey::Rekey;
use self::seals::Seals;
use self::site::SiteCommand;
use self::snapshot::Snapshot;
use self::static_seal::StaticSeal;
use super::common::one_node::{NodeFlag, OneNode, Suggestion, first_running, name_source};
use crate::local::Local;
use crate::output::{Format, Report, table, value};
use crate::session::Session;
use crate::terminal::quoted;

/// Exit code of `init --status` for a node that is not initialised.
const CODE_NOT_INITIALIZED: u8 = 2;

#[derive(Subcommand)]
pub enum Operator {
    /// Initialise a new cluster on the addressed node, and print its unseal keys and root token
    ///
    /// "cluster create" also sets the cluster up for production. From another machine than the node's, set VAULT_TOKEN to
    /// the content of the file init-token in the node's data directory.
    Init(Init),
    /// Provide an unseal key to the addressed node
    Unseal(Unseal),
    /// Check that an unseal or recovery key is a current one, without using it (exit code 2: it is not)
    ///
    /// A node without a majority may not know of a rekey. Rate limits count the check as sys/unseal.
    CheckShare(CheckShare),
    /// Seal the addressed node
    Seal(NodeFlag),
    /// Show the seal status and the leader of the addressed node
    Status,
    /// List the cluster's nodes as Vault does; `conclave members` says more
    Members,
    /// Check a server's configuration, as `server -check` does (exit code 2: there are errors)
    #[command(alias = "validate-config")]
    Diagnose(Diagnose),
    /// Make the leader step down, so that another node takes over
    StepDown,
    /// Generate a root token with a quorum of unseal keys
    GenerateRoot(GenerateRoot),
    /// Break-glass: get a root token on the host of a running node, with its data directory and its
    /// automatic seal
    RecoverRoot(RootRecovery),
    /// Generate new unseal keys with a quorum of the old ones
    #[command(alias = "rotate-keys")]
    Rekey(Rekey),
    /// Test, add and remove the seals that unseal the cluster automatically: keys in a KMS, and
    /// static keys
    #[command(subcommand)]
    Seals(Seals),
    /// Add or remove a key file that unseals the cluster automatically, with a quorum of unseal keys
    StaticSeal(StaticSeal),
    /// Rotate the encryption key: new writes use a new key
    Rotate,
    /// Replace the root key, so that former seals and key shares open nothing that is written from now on
    ///
    /// Replace a leaked seal or leaked key shares first: the present ones open the new root key
    /// too. Batch tokens and STS sessions become invalid.
    ///
    /// It needs working seals and a majority of unsealed voters, and can be repeated after a crash. root_key_term at
    /// sys/key-status rises each time.
    RotateRoot(seals::RotateRootArgs),
    /// Show the current encryption key's term, its install time and how often it was used
    KeyStatus,
    /// Save, verify and restore backups
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Resume the revocations, rotations and backups that are on hold after a restore or an import
    Activate(Activate),
    /// List and remove nodes
    #[command(subcommand)]
    Raft(Raft),
    /// Fail over to another zone: as a planned switchover, or for disaster recovery
    #[command(subcommand)]
    Site(SiteCommand),
    /// Recover from permanent loss of quorum, with the newest data that is left (needs sudo)
    Recover(Recovery),
    /// List the writes that a restore or a failover left behind, save them as a backup, or delete them
    /// (needs sudo)
    ///
    /// It connects to the member that has the data: name another address of it with --address if you cannot reach it. A
    /// large cluster needs a longer --timeout. Issued credentials, leases, passwords, recreated entities and new
    /// versions of existing secrets stay in the list after you have dealt with them.
    Lost(lost::Lost),
}

#[derive(Args)]
pub struct Diagnose {
    /// A configuration file, or a folder of them; can be repeated
    #[arg(long, required = true, value_name = "PATH")]
    config: Vec<PathBuf>,
}

impl Diagnose {
    /// Returns the flags of `conclave server` that make the same check.
    pub fn server_flags(self, format: Option<Format>) -> Vec<OsString> {
        let mut flags = vec![OsString::from("--check")];
        flags.extend(format.map(|format| OsString::from(format!("--format={format:?}").to_lowercase())));
        flags.extend(self.config.into_iter().flat_map(|path| ["--config".into(), path.into_os_string()]));
        flags
    }
}

#[derive(Args)]
pub struct Init {
    /// Number of unseal keys to generate
    #[arg(long, short = 'n', default_value_t = 5, value_name = "NUMBER")]
    key_shares: u32,
    /// Number of unseal keys that unseal a node
    #[arg(long, short = 't', default_value_t = 3, value_name = "NUMBER")]
    key_threshold: u32,
    /// Number of recovery keys to generate, for a cluster that unseals automatically
    #[arg(long, value_name = "NUMBER")]
    recovery_shares: Option<u32>,
    /// Number of recovery keys that generate a root token
    #[arg(long, value_name = "NUMBER")]
    recovery_threshold: Option<u32>,
    /// Files of PGP public keys, separated by commas: each unseal key is encrypted to one of them, in order
    ///
    /// Keys may be binary, armored or in base64: RSA with 2048 bits or more, Curve25519, P-256, P-384 or P-521, in
    /// version 4 of the format. The newest subkey that may encrypt is used.
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    pgp_keys: Vec<String>,
    /// Like --pgp-keys, for the recovery keys
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    recovery_pgp_keys: Vec<String>,
    /// File of a PGP public key that the root token is encrypted to
    #[arg(long, value_name = "FILE")]
    root_token_pgp_key: Option<String>,
    /// Accepted for compatibility; has no effect, as in Vault
    #[arg(long = "stored-shares", hide = true)]
    _stored_shares: Option<String>,
    /// Do not let members unseal a restarted member: operators must do it
    ///
    /// This is permanent. Unlike in strict mode, the key on a node's disk can still vote.
    #[arg(long)]
    no_peer_unseal: bool,
    /// Only report whether the node is initialised (exit code 2: it is not, 1: no response)
    #[arg(long)]
    status: bool,
}

impl Init {
    /// Rebuilds the command line, so that an error message can suggest it.
    fn command_line(&self) -> String {
        let number = |number: Option<u32>| number.map(|number| number.to_string()).unwrap_or_default();
        let flags = [
            ("key-shares", self.key_shares.to_string()),
            ("key-threshold", self.key_threshold.to_string()),
            ("recovery-shares", number(self.recovery_shares)),
            ("recovery-threshold", number(self.recovery_threshold)),
            ("pgp-keys", self.pgp_keys.join(",")),
            ("recovery-pgp-keys", self.recovery_pgp_keys.join(",")),
            ("root-token-pgp-key", self.root_token_pgp_key.clone().unwrap_or_default()),
        ];

        let mut line = "operator init".to_owned();
        for (name, value) in flags.iter().filter(|(_, value)| !value.is_empty()) {
            line.push_str(&format!(" -{name}={}", quoted(value)));
        }
        if self.no_peer_unseal {
            line.push_str(" -no-peer-unseal");
        }
        line
    }
}

#[derive(Args)]
pub struct Unseal {
    /// Discard the unseal keys provided so far
    #[arg(long)]
    reset: bool,
    /// Vault's flag for a change of the seal; the node answers what to do instead
    #[arg(long, hide = true)]
    migrate: bool,
    #[command(flatten)]
    target: NodeFlag,
    /// The unseal key; "-" reads it from standard input, and without it the command prompts for it,
    /// which keeps it out of the shell's history
    key: Option<String>,
}

#[derive(Args)]
pub struct CheckShare {
    /// The key; "-" reads it from standard input, and without it the command prompts for it
    key: Option<String>,
}

pub async fn run(operator: Operator, session: &Session, local: &Local) -> Result<Report, Failure> {
    let client = || session.client();
    match operator {
        Operator::Init(args) => init(args, session).await,
        Operator::Unseal(args) => unseal(args, session).await,
        Operator::CheckShare(args) => check_share(args, &client()?).await,
        Operator::Seal(flag) => {
            let node =
                OneNode::find(session, flag.node.as_deref(), Suggestion::AtAddress("operator seal")).await?;
            node.send(Request::put("sys/seal", json!({}))).await?;
            Ok(Report::done(format!("Success! The node is sealed: {node}")))
        }
        Operator::Status => status::run(&client()?).await,
        Operator::Members => cluster::ha_status(&client()?).await,
        Operator::Diagnose(_) => {
            Err(Failure::usage("the server checks its configuration: conclave server -check"))
        }
        Operator::StepDown => {
            // Any node passes this on to the leader.
            client()?.send(Request::put("sys/step-down", json!({})).once()).await?;
            Ok(Report::done("Success! The leader stepped down."))
        }
        Operator::GenerateRoot(args) => generate_root::run(args, &client()?).await,
        Operator::Rekey(args) => rekey::run(args, &client()?).await,
        Operator::Seals(command) => seals::run(command, &client()?).await,
        Operator::StaticSeal(args) => static_seal::run(args, session).await,
        Operator::Activate(args) => activate::run(args, &client()?).await,
        Operator::Rotate => rotate(&client()?).await,
        Operator::RotateRoot(args) => seals::rotate_root(&client()?, args).await,
        Operator::KeyStatus => {
            let (table, status) = key_status(&client()?).await?;
            Ok(Report::new(table, &status))
        }
        Operator::Snapshot(snapshot) => snapshot::run(snapshot, session, local).await,
        Operator::Raft(raft) => raft::run(raft, session, local).await,
        Operator::Site(command) => site::run(command, session, local).await,
        Operator::RecoverRoot(args) => {
            recover_root::run(args, session, local.require_server()?.recover_root).await
        }
        Operator::Recover(args) => recover::run(args, session, local).await,
        Operator::Lost(args) => lost::run(args, session).await,
    }
}

async fn init(args: Init, session: &Session) -> Result<Report, Failure> {
    if args.status {
        let client = session.client()?;
        let answer = first_running(&client).await.send(Request::get("sys/init")).await;
        let answer = answer.map_err(|error| Failure::from(error).into_local())?;
        let report = match InitStatus::from_json(answer.data())?.initialized {
            true => Report::new("The node is initialized\n", answer.data()),
            false => {
                Report::new("The node is not initialized\n", answer.data()).with_code(CODE_NOT_INITIALIZED)
            }
        };
        return Ok(name_source(report, &client, &answer));
    }

    let command = args.command_line();
    let root_token_pgp_key = args.root_token_pgp_key.as_deref();
    let mut request = InitRequest {
        peer_unseal: args.no_peer_unseal.then_some(false),
        pgp_keys: pgp_keys::read_all(&args.pgp_keys)?.into(),
        recovery_pgp_keys: pgp_keys::read_all(&args.recovery_pgp_keys)?.into(),
        root_token_pgp_key: root_token_pgp_key.map(pgp_keys::read).transpose()?.unwrap_or_default().into(),
        ..InitRequest::with_shares(args.key_shares, args.key_threshold)
    };

    // The output states the numbers of the recovery keys if a flag for them is given, and else those of the unseal keys.
    let mut shares = args.key_shares;
    let mut threshold = args.key_threshold;
    if args.recovery_shares.is_some() || args.recovery_threshold.is_some() {
        shares = args.recovery_shares.unwrap_or(5);
        threshold = args.recovery_threshold.unwrap_or(3);
        request.recovery_shares = i64::from(shares).into();
        request.recovery_threshold = i64::from(threshold).into();
    }

    let is_encrypted =
        root_token_pgp_key.is_some() || !args.pgp_keys.is_empty() || !args.recovery_pgp_keys.is_empty();
    let node = OneNode::find(session, None, Suggestion::AtAddress(&command)).await?;
    let answer = node.send(Request::put("sys/init", request.to_body())).await?.into_body();
    Ok(initialized(InitResult::from_json(&answer)?, shares, threshold, is_encrypted))
}

/// The JSON output of `operator init`, with the same fields as in Vault.
#[derive(Response)]
struct InitOutput {
    unseal_keys_b64: Vec<String>,
    unseal_keys_hex: Vec<String>,
    unseal_shares: u32,
    unseal_threshold: u32,
    recovery_keys_b64: Vec<String>,
    recovery_keys_hex: Vec<String>,
    recovery_keys_shares: u32,
    recovery_keys_threshold: u32,
    root_token: String,
}

/// Reports the keys and the root token, which are shown here and never again.
fn initialized(made: InitResult, shares: u32, threshold: u32, is_encrypted: bool) -> Report {
    let recovery_keys_b64 = made.recovery_keys_base64.unwrap_or_default();
    let recovers = !recovery_keys_b64.is_empty();
    let output = InitOutput {
        unseal_keys_b64: made.keys_base64,
        unseal_keys_hex: made.keys,
        unseal_shares: if recovers { 0 } else { shares },
        unseal_threshold: if recovers { 0 } else { threshold },
        recovery_keys_b64,
        recovery_keys_hex: made.recovery_keys.unwrap_or_default(),
        recovery_keys_shares: if recovers { shares } else { 0 },
        recovery_keys_threshold: if recovers { threshold } else { 0 },
        root_token: made.root_token,
    };

    let mut text = String::new();
    for (title, keys) in [("Unseal", &output.unseal_keys_b64), ("Recovery", &output.recovery_keys_b64)] {
        for (index, key) in keys.iter().enumerate() {
            text.push_str(&format!("{title} Key {}: {key}\n", index + 1));
        }
    }
    text.push_str(&format!("\nInitial Root Token: {}\n\n", output.root_token));

    text.push_str(&if recovers {
        format!(
            "The cluster unseals automatically. It has {shares} recovery keys, and {threshold} of them generate a\n\
             new root token. They are shown only now: distribute them to different people, who store them\n\
             separately.\n"
        )
    } else if shares == 1 {
        "This single key share unseals the cluster. It is shown only now: store it separately from the nodes.\n\
         If it is lost, every secret is lost at the next full restart.\n"
            .to_owned()
    } else {
        format!(
            "The cluster has {shares} key shares, and {threshold} of them unseal it. They are shown only now:\n\
             distribute them to different people, who store them separately. If fewer than {threshold} are left,\n\
             every secret is lost at the next full restart.\n"
        )
    });
    if is_encrypted {
        text.push_str(pgp_keys::HOW_TO_DECRYPT);
    }
    Report::new(text, &output.to_json())
}

async fn unseal(args: Unseal, session: &Session) -> Result<Report, Failure> {
    // The node is found first, so that nobody types a key in vain.
    let command = if args.reset { "operator unseal -reset" } else { "operator unseal" };
    let node = OneNode::find(session, args.target.node.as_deref(), Suggestion::AtAddress(command)).await?;

    let request = if args.reset {
        UnsealRequest { reset: true, ..UnsealRequest::default() }
    } else {
        UnsealRequest { key: quorum::key(args.key)?.into(), reset: false, migrate: args.migrate }
    };
    let answer = node.send(Request::put("sys/unseal", request.to_body())).await?.into_body();
    Ok(Report::new(status::render(&answer)?, &answer))
}

async fn check_share(args: CheckShare, client: &Client) -> Result<Report, Failure> {
    let body = CheckShareRequest { key: quorum::key(args.key)?.into() }.to_body();
    // An outage or a rate limit says nothing about the key, so only a 400 gets the exit code of a refusal.
    let answer = client.send(Request::post("sys/check-share", body)).await.map_err(|error| {
        if error.is_invalid() { Failure::from(error) } else { Failure::from(error).into_local() }
    })?;
    let CheckedShare { number, shares, threshold } = CheckedShare::from_json(answer.data())?;
    let text =
        format!("The key is valid: it is share {number} of {shares}, with a threshold of {threshold}.\n");
    Ok(Report::answer(&answer, text))
}

async fn rotate(client: &Client) -> Result<Report, Failure> {
    client.send(Request::post("sys/rotate/keyring", json!({}))).await?;
    let (table, status) = key_status(client).await?;
    Ok(Report::new(format!("Success! Rotated key\n\n{table}"), &status))
}

/// Returns the status of the encryption key, both as a table and as the server's JSON.
async fn key_status(client: &Client) -> Result<(String, Value), Failure> {
    let answer = client.send(Request::get("sys/key-status")).await?;
    let status = EncryptionKeyStatus::from_json(answer.data())?;
    let rows = [
        ["Key Term".to_owned(), status.term.to_string()],
        ["Install Time".to_owned(), value::cell("", &status.install_time.into())],
        ["Encryption Count".to_owned(), status.encryptions.to_string()],
    ];
    Ok((table::columns(["Key", "Value"], &rows), answer.data().clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    fn answer() -> InitResult {
        let sent = json!({"keys": ["aa", "bb"], "keys_base64": ["qg==", "uw=="], "root_token": "s.root"});
        InitResult::from_json(&sent).unwrap()
    }

    #[test]
    fn init_prints_every_key_and_the_root_token_once() {
        let text = initialized(answer(), 2, 2, false).render(Format::Table, None).unwrap();
        assert!(
            text.starts_with("Unseal Key 1: qg==\nUnseal Key 2: uw==\n\nInitial Root Token: s.root\n\n"),
            "{text}"
        );
    }

    #[test]
    fn init_has_the_json_that_scripts_know() {
        let report = initialized(answer(), 2, 2, false);
        let json: Value = serde_json::from_str(&report.render(Format::Json, None).unwrap()).unwrap();
        let expect = json!({"unseal_keys_b64": ["qg==", "uw=="], "unseal_keys_hex": ["aa", "bb"],
            "unseal_shares": 2, "unseal_threshold": 2, "recovery_keys_b64": [], "recovery_keys_hex": [],
            "recovery_keys_shares": 0, "recovery_keys_threshold": 0, "root_token": "s.root"});
        assert_eq!(json, expect);
        assert_eq!(report.render(Format::Table, Some("root_token")).unwrap(), "s.root");
    }
}
