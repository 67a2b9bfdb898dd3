//! `conclave operator seals`: tests, adds and removes the seals that unseal the cluster automatically. Also
//! `rotate-root`, which replaces the root key that the seals wrap.

use clap::Subcommand;
use conclave_api::cluster::seals::{
    RootKeyRotation, RootKeyRotationRequest, SealAction, SealChangeRequest, SealChangeStatus, SealList,
    TestedSeal,
};
use conclave_client::{Answer, Client, Request};
use conclave_schema::{Deferred, Response as _};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::quorum;
use crate::command::common::one_node::first_running;
use crate::command::common::pages::cell;
use crate::output::{Report, table};

const CHANGE: &str = "sys/seals/change";
/// Exit code for a seal that does not work at some node.
const CODE_FAILING: u8 = 2;

#[derive(Subcommand)]
pub enum Seals {
    /// Try every seal at every node, and say whether a cold start would work (exit code 2: a seal fails)
    List,
    /// Add a seal of the nodes' configuration, once it has worked on every node
    ///
    /// A warning names the members that are down or sealed. A change that waits for key shares expires after a day.
    Add {
        /// The name in its seal block, or else its type
        name: String,
    },
    /// Remove a seal, unless nothing else unseals the cluster
    ///
    /// Without key shares, another seal must work at every member that answers. After the last seal is removed, the
    /// recovery keys are called unseal keys again.
    Remove {
        /// The seal's name, as "list" shows it
        name: String,
    },
    /// Provide an unseal or recovery key for the change that "add" or "remove" has started
    Approve {
        /// Nonce that "add" or "remove" printed [default: ask the server, which needs a token]
        #[arg(long, value_name = "NONCE")]
        nonce: Option<String>,
        /// The key; "-" reads it from standard input, and without it the command prompts for it
        key: Option<String>,
    },
    /// Show the pending seal change, which waits for unseal or recovery keys
    Status,
    /// Cancel the pending seal change; the seals stay as they are
    Cancel,
}

pub async fn run(command: Seals, client: &Client) -> Result<Report, Failure> {
    // A slow KMS must not make the client give up on a node, and start the change again at the next one.
    let first_node = first_running(client).await;
    let begin = async |path: &str, name: String| {
        let answer =
            first_node.send(Request::post(path, SealChangeRequest { name: Some(name) }.to_body())).await?;
        Ok(warned(progress(answer.data())?, &answer))
    };

    match command {
        Seals::List => {
            let answer = first_node.send(Request::get("sys/seals")).await?;
            Ok(warned(list(answer.data())?, &answer))
        }
        Seals::Add { name } => begin("sys/seals/add", name).await,
        Seals::Remove { name } => begin("sys/seals/remove", name).await,
        Seals::Approve { nonce, key } => {
            let nonce = match nonce {
                Some(nonce) => nonce,
                None => running(client).await?.nonce.unwrap_or_default(),
            };
            if nonce.is_empty() {
                return Err(Failure::refused(
                    "no change of the seals is in progress: start one with add or remove",
                ));
            }
            let body = quorum::submission(key, nonce)?;
            progress(&client.send(Request::put("sys/seals/approve", body)).await?.into_body())
        }
        Seals::Status => progress(&client.send(Request::get(CHANGE)).await?.into_body()),
        Seals::Cancel => {
            if !running(client).await?.quorum.is_some_and(|quorum| quorum.started) {
                return Ok(Report::done("No change of the seals is in progress"));
            }
            client.send(Request::delete(CHANGE)).await?;
            Ok(Report::done("Success! Canceled the change of the seals"))
        }
    }
}

/// Reads the status of the pending seal change.
async fn running(client: &Client) -> Result<SealChangeStatus, Failure> {
    Ok(SealChangeStatus::from_json(client.send(Request::get(CHANGE)).await?.body())?)
}

#[derive(clap::Args)]
pub struct RotateRootArgs {
    /// Keep batch tokens and STS sessions valid; not after a leak, since the old root key can forge them
    #[arg(long)]
    keep_batch_tokens: bool,
    /// Also replace the CA of the nodes, whose key the old root key opens on any copy of a disk
    ///
    /// Earlier join tokens stop working, and a node from an earlier disk snapshot must be emptied and join again. A
    /// member that restarts meanwhile needs its seal or key shares.
    #[arg(long)]
    replace_ca: bool,
    /// How long the API keeps certificates of the old CA, so that clients can get the new one [default: 720h]
    #[arg(long, value_name = "DURATION", requires = "replace_ca")]
    ca_overlap: Option<String>,
}

pub async fn rotate_root(client: &Client, args: RotateRootArgs) -> Result<Report, Failure> {
    let fields = RootKeyRotationRequest {
        keep_batch_tokens: args.keep_batch_tokens,
        replace_ca: args.replace_ca,
        ca_overlap: Deferred::from_flag(args.ca_overlap),
    };
    let request = Request::post("sys/rotate/root", fields.to_body());
    let answer = crate::command::common::change::send(&first_running(client).await, request).await?;

    let data = RootKeyRotation::from_json(answer.data())?;
    let Some(nodes) = data.nodes else {
        return Ok(Report::done("Success! Replaced the root key"));
    };

    let nodes = if nodes.is_empty() {
        "no node".to_owned()
    } else {
        Vec::from_iter(nodes.iter().map(cell)).join(", ")
    };
    let mut text =
        format!("Success! Replaced the root key. Confirmed by {nodes}.\n\nThe new key is opened by:\n");
    for seal in data.seals {
        text.push_str(&format!("  the seal {}, key version {}\n", cell(&seal.name), cell(&seal.key_version)));
    }
    if let Some(time) = data.key_shares_time {
        text.push_str(&format!("  the {} key shares of {time}\n", data.key_shares));
    }
    text.push_str("If one of these has leaked, replace it, and run this command again.\n\n");

    text.push_str(match data.batch_tokens_ended {
        true => "Batch tokens and STS sessions are now invalid.\n",
        false => "Batch tokens and STS sessions stay valid, and the old root key can forge them.\n",
    });
    text.push_str(
        "The old key still opens what was written until now. After a leak, change those secrets too.\n",
    );

    text.push_str(&match &data.ca {
        Some(ca) if args.replace_ca => match &ca.overlap_until {
            Some(end) => format!(
                "The nodes have a new CA. Clients that trust the cluster's CA need it by {end}:\n  \
                 conclave read -field=certificate sys/cluster/ca > both-cas.pem\n"
            ),
            None => "The nodes have a new CA. Clients that trust the cluster's CA need tls/ca.pem of a node now.\n"
                .to_owned(),
        },
        _ => "The CA of the nodes stays. If a disk may have leaked too, run this again with -replace-ca.\n"
            .to_owned(),
    });

    Ok(warned(Report::new(text, answer.data()), &answer))
}

/// Adds the server's warnings to `report`.
fn warned(mut report: Report, answer: &Answer) -> Report {
    answer.warnings().into_iter().for_each(|warning| report.warn(warning));
    report
}

/// Reports whether a seal change is complete, waits for key shares, or was never started.
fn progress(json: &Value) -> Result<Report, Failure> {
    let change = SealChangeStatus::from_json(json)?;
    let quorum = change.quorum.unwrap_or_default();
    // A change that `static-seal` has started has no name.
    let name = change.name.as_deref().unwrap_or("static");
    let is_added = change.action.as_ref().map_or(change.static_key, |action| *action == SealAction::Add);

    let text = match (change.complete, quorum.started) {
        (true, _) if is_added => format!("Success! The seal {name} now unseals the cluster.\n"),
        (true, _) => format!(
            "Success! The seal {name} no longer unseals the cluster: take it out of the nodes' configuration.\n\
             Its key still opens the backups that were made until now, and with them the root key. Keep it\n\
             as safe as before, or destroy it. If it may have leaked, run: conclave operator rotate-root\n"
        ),
        (false, true) => format!(
            "The seal {name} will be {} after a quorum of key shares: {} of {} so far. For each, run:\n\
             conclave operator seals approve -nonce={}\n",
            if is_added { "added" } else { "removed" },
            quorum.progress,
            quorum.required,
            cell(&change.nonce),
        ),
        (false, false) => "No change of the seals is in progress\n".to_owned(),
    };
    Ok(Report::new(text, json))
}

/// Reports at which nodes each seal works, and whether a cold start would unseal the cluster.
fn list(json: &Value) -> Result<Report, Failure> {
    let data = SealList::from_json(json)?;
    let mut rows = Vec::new();
    let mut failures = String::new();
    for TestedSeal { seal, key_name, works_at, failures: by_node } in &data.seals {
        let name = cell(&seal.name);
        for (node, why) in by_node {
            failures.push_str(&format!("The seal {name} does not work at {node}: {}\n", cell(why)));
        }
        let nodes = if works_at.is_empty() { "no node".to_owned() } else { cell(works_at) };
        rows.push([name, cell(&seal.kind), cell(key_name), cell(&seal.key_version), nodes]);
    }

    let mut text = match rows.is_empty() {
        true => String::new(),
        false => {
            format!("{}\n{failures}", table::columns(["Name", "Type", "Key", "Version", "Works At"], &rows))
        }
    };
    for name in data.not_added.keys() {
        text.push_str(&format!(
            "The seal {name} is configured, but not added: conclave operator seals add {name}\n"
        ));
    }

    let shares = format!("{} of the {} key shares", data.key_threshold, data.key_shares);
    text.push_str(&match (data.cold_start, data.key_shares > 0) {
        (true, true) => format!("A cold start would work. Without these seals, {shares} unseal.\n"),
        (true, false) => "A cold start would work. There are no recovery keys.\n".to_owned(),
        (false, true) => format!("A cold start would wait for {shares}.\n"),
        (false, false) => {
            "A cold start would NOT work, and there are no recovery keys: do not stop the nodes.\n".to_owned()
        }
    });
    Ok(Report::new(text, json).with_code(if failures.is_empty() { 0 } else { CODE_FAILING }))
}
