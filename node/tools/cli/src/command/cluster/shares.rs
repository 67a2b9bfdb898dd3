//! Founds the cluster once its key shares are known to be stored, or takes an interrupted creation up again.

use std::io::Write as _;
use std::path::Path;

use conclave_api::cluster::create::{Creation, CreationConfirmation, UnconfirmedShares};
use conclave_api::cluster::init::SealStatus;
use conclave_client::{Client, Request};
use conclave_proto::secret::Secret;
use conclave_proto::text_file;
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use serde_json::json;

use super::Create;
use super::new_node::is_initialized;
use crate::terminal;

/// How often a person may mistype the shares.
const ATTEMPTS_MAX: usize = 3;

/// Returns the root token for setting the cluster up.
pub async fn found(args: &Create, client: &Client) -> Result<Secret<String>, Failure> {
    let is_resumed = is_initialized(client).await?;
    let token = match &args.shares_file {
        Some(file) => {
            if !is_resumed {
                write(file, &new_shares(args, client).await?)?;
            }
            let shares = text_file::read(file).map_err(|error| {
                Failure::usage(format!(
                    "this node has a cluster already, and {} cannot be read: {error}",
                    file.display()
                ))
            })?;
            confirm(&shares, client).await?
        }
        None if is_resumed => {
            let threshold =
                SealStatus::from_json(client.send(Request::get("sys/seal-status")).await?.body())?.threshold;
            eprintln!(
                "This node has a cluster already. To finish setting it up, enter {threshold} of its key shares."
            );
            confirm_typed(threshold.into(), client).await?
        }
        None => {
            show(&new_shares(args, client).await?, args.key_threshold);
            confirm_typed(args.key_threshold.into(), client).await?
        }
    };
    token.map(Secret::new).ok_or_else(|| {
        Failure::refused(
            "this cluster is set up already, so nothing was changed. An administrator adds nodes with 'conclave \
             join-token'. If the first administrator's link is lost: conclave operator recover-root",
        )
    })
}

async fn new_shares(args: &Create, client: &Client) -> Result<Vec<String>, Failure> {
    let body = json!({ "secret_shares": args.key_shares, "secret_threshold": args.key_threshold });
    Ok(UnconfirmedShares::from_json(client.send(Request::post("sys/cluster/create", body)).await?.body())?
        .keys)
}

/// Writes the shares, one in each line. An existing file is kept under another name: it may be all that opens another
/// cluster.
fn write(file: &Path, shares: &[String]) -> Result<(), Failure> {
    let failed = |error| Failure::local(format!("cannot write {}: {error}", file.display()));
    if file.exists() {
        let aside = (1..)
            .map(|number| file.with_added_extension(format!("old-{number}")))
            .find(|path| !path.exists());
        let aside = aside.unwrap_or_default();
        std::fs::rename(file, &aside).map_err(failed)?;
        eprintln!("The existing {} is now {}", file.display(), aside.display());
    }
    let mut new = platform::create_private_file(file).map_err(failed)?;
    shares
        .iter()
        .try_for_each(|share| writeln!(new, "{share}"))
        .and_then(|()| new.sync_all())
        .map_err(failed)?;
    let absolute = std::path::absolute(file).map_err(failed)?;
    absolute.parent().map_or(Ok(()), platform::sync_folder).map_err(failed)
}

fn show(shares: &[String], threshold: u8) {
    for (index, share) in shares.iter().enumerate() {
        eprintln!("Key share {}: {share}", index + 1);
    }
    eprintln!(
        "\nGive these to different people, who store them apart from the nodes. You need {threshold} of them after all\n\
         nodes have stopped, unless they unseal themselves, and to restore a backup elsewhere.\n\n\
         Now enter {threshold} of them, from where you have stored them. Until then, nothing is created."
    );
}

async fn confirm_typed(threshold: u64, client: &Client) -> Result<Option<String>, Failure> {
    let mut attempts_left = ATTEMPTS_MAX;
    loop {
        let ask = |number| terminal::prompt_hidden(&format!("Share {number} of {threshold} (hidden): "));
        let typed: Result<Vec<_>, _> = (1..=threshold).map(ask).collect();
        let typed = typed.map_err(|error| Failure::local(format!("cannot read the key shares: {error}")))?;
        attempts_left -= 1;
        match confirm(&typed.join(" "), client).await {
            Err(failure) if attempts_left > 0 && !failure.is_outage() => eprintln!("{failure}"),
            outcome => return outcome,
        }
    }
}

async fn confirm(shares: &str, client: &Client) -> Result<Option<String>, Failure> {
    let body = CreationConfirmation { keys: shares.to_owned() }.to_body();
    let answer = client.send(Request::post("sys/cluster/create/confirm", body).long_running()).await?;
    Ok(Creation::from_json(answer.body())?.token)
}
