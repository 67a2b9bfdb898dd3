//! `conclave operator static-seal`: adds or removes a key file that unseals the cluster automatically.

use clap::Args;
use conclave_api::cluster::seals::{SealAction, SealChangeStatus, StaticSealRequest};
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::quorum;
use crate::command::common::one_node::{OneNode, Suggestion};
use crate::output::Report;
use crate::session::Session;

const INIT: &str = "sys/static-seal/init";
const TITLES: [(&str, &str); 7] = [
    ("Nonce", "nonce"),
    ("Started", "started"),
    ("Action", "action"),
    ("Progress", quorum::PROGRESS),
    ("Static Key", "static_key"),
    ("Key Shares", "key_shares"),
    ("Key Threshold", "key_threshold"),
];

#[derive(Args)]
pub struct StaticSeal {
    /// Start adding the key file of the addressed node (--seal-key-file), which then unseals the cluster; key
    /// shares still do as well
    #[arg(long, conflicts_with = "remove")]
    add: bool,
    /// Start removing the key file: only key shares unseal the cluster again
    #[arg(long)]
    remove: bool,
    /// Show the progress, and what unseals the cluster now
    #[arg(long)]
    status: bool,
    /// Cancel the change; the seal stays as it is
    #[arg(long)]
    cancel: bool,
    /// Nonce that --add or --remove printed [default: ask the server, which needs a token]
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// An unseal key; "-" reads it from standard input, and without it the command prompts for it.
    /// With --add, --remove or --cancel it authenticates you if you have no token
    key: Option<String>,
}

pub async fn run(args: StaticSeal, session: &Session) -> Result<Report, Failure> {
    let client = if args.add {
        // The server adds its own key file, so the request must not fail over to another node.
        let node = OneNode::find(session, None, Suggestion::AtAddress("operator static-seal -add")).await?;
        node.client().clone()
    } else {
        session.client()?
    };

    if args.add || args.remove {
        let action = if args.add { SealAction::Add } else { SealAction::Remove }.into();
        let body = StaticSealRequest { action, credential: quorum::credential(args.key) }.to_body();
        let answer = client.send(Request::put(INIT, body)).await?.into_body();
        return Ok(report(&answer));
    }
    if args.status {
        return Ok(report(&client.send(Request::get(INIT)).await?.into_body()));
    }
    if args.cancel {
        client.send(Request::delete(INIT).body(quorum::credential(args.key).to_body())).await?;
        return Ok(Report::done("Success! Canceled the change of the static key (if it was started)"));
    }

    // Without one of the flags above, the command submits a key share.
    let nonce = match args.nonce {
        Some(nonce) => nonce,
        None => running(&client).await?,
    };
    let body = quorum::submission(args.key, nonce)?;
    let answer = client.send(Request::put("sys/static-seal/update", body)).await?.into_body();
    let status = SealChangeStatus::from_json(&answer)?;
    Ok(if status.complete { Report::new(changed(&status), &answer) } else { report(&answer) })
}

/// Returns the nonce of the change that is in progress.
async fn running(client: &Client) -> Result<String, Failure> {
    let status = client.send(Request::get(INIT)).await?.into_body();
    match SealChangeStatus::from_json(&status)?.nonce.filter(|nonce| !nonce.is_empty()) {
        Some(nonce) => Ok(nonce),
        None => Err(Failure::refused(
            "no change of the static key is in progress: start one with --add or --remove",
        )),
    }
}

fn report(answer: &Value) -> Report {
    quorum::report(answer, "required", &TITLES)
}

/// Tells the operator what unseals the cluster from now on.
fn changed(status: &SealChangeStatus) -> String {
    let shares = format!("{} of the {} key shares", status.key_threshold, status.key_shares);
    if status.static_key {
        format!(
            "Success! Nodes with the key file now unseal automatically. {shares} still unseal\n\
             a node without it, and generate root tokens. Anyone with the key file and a node's data can read\n\
             every secret. Run 'conclave status' against each node to see whether it has the right key file.\n"
        )
    } else {
        format!(
            "Success! The key file no longer unseals the cluster: after a full restart, {shares} do.\n\
             Remove --seal-key-file from the nodes' settings, and delete the file.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_result_says_what_unseals_the_cluster() {
        let render = |with_key: bool| {
            let answer =
                json!({"complete": true, "static_key": with_key, "key_shares": 5, "key_threshold": 3});
            changed(&SealChangeStatus::from_json(&answer).unwrap())
        };
        assert!(
            render(true).contains("unseal automatically") && render(true).contains("3 of the 5 key shares")
        );
        assert!(render(false).contains("no longer unseals") && render(false).contains("3 of the 5"));
    }
}
