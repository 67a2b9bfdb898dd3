//! `conclave operator rekey`: generates new key shares with a quorum of the old ones.

use clap::{Args, ValueEnum};
use conclave_api::cluster::ceremony::{KeyShareBackup, NewKeyShares, RekeyRequest, RekeyResult, RekeyStatus};
use conclave_api::cluster::init::SealStatus;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use super::{pgp_keys, quorum};
use crate::command::common::one_node::first_running;
use crate::output::Report;

const TITLES: [(&str, &str); 8] = [
    ("Nonce", "nonce"),
    ("Started", "started"),
    ("Progress", quorum::PROGRESS),
    ("New Shares", "n"),
    ("New Threshold", "t"),
    ("PGP Fingerprints", "pgp_fingerprints"),
    ("Verification Required", "verification_required"),
    ("Verification Nonce", "verification_nonce"),
];
const VERIFY_TITLES: [(&str, &str); 5] = [
    ("Started", "started"),
    ("New Shares", "n"),
    ("New Threshold", "t"),
    ("Verification Nonce", "nonce"),
    ("Verification Progress", quorum::PROGRESS),
];
const EARLIER_BACKUPS: &str = "The new keys do not open earlier backups. Save a backup now, and keep any old keys as long \
    as those backups: a restore into a new cluster may need them. If the old keys have leaked, first run \
    'conclave operator rotate-root'";

#[derive(Args)]
pub struct Rekey {
    /// Start a rekey
    #[arg(long)]
    init: bool,
    /// Number of new unseal keys to generate
    #[arg(long, short = 'n', default_value_t = 5, value_name = "NUMBER")]
    key_shares: u32,
    /// Number of new unseal keys that unseal a node
    #[arg(long, short = 't', default_value_t = 3, value_name = "NUMBER")]
    key_threshold: u32,
    /// With --init: files of PGP public keys, separated by commas: each new key is encrypted to one of them, in order
    #[arg(long, value_name = "FILES", value_delimiter = ',', requires = "init")]
    pgp_keys: Vec<String>,
    /// With --pgp-keys: keep a copy of the encrypted keys in the cluster
    ///
    /// With --verify, the earlier copy stays until the new keys are valid. A rekey without this flag leaves the
    /// outdated copy, whose nonce shows which rekey it is from.
    #[arg(long, requires = "pgp_keys")]
    backup: bool,
    /// Show the encrypted keys that --backup stored
    #[arg(long, conflicts_with_all = ["init", "backup_delete"])]
    backup_retrieve: bool,
    /// Delete the encrypted keys that --backup stored
    #[arg(long, conflicts_with = "init")]
    backup_delete: bool,
    /// With KEY: it is a new key to verify. The new keys replace the old ones once a quorum of them is verified.
    /// With --status and --cancel: act on the verification. With --init --backup: require it there too
    #[arg(long)]
    verify: bool,
    /// Show the progress
    #[arg(long)]
    status: bool,
    /// Cancel the rekey; the old keys stay valid
    #[arg(long)]
    cancel: bool,
    /// Keys to replace: barrier for unseal keys, recovery for those of a cluster that unseals automatically
    #[arg(long, value_enum, default_value_t = Target::Barrier)]
    target: Target,
    /// Nonce that --init printed [default: ask the server, which needs a token]
    #[arg(long, value_name = "NONCE")]
    nonce: Option<String>,
    /// An unseal key; "-" reads it from standard input, and without it the command prompts for it. With
    /// --init or --cancel it authenticates you if you have no token
    key: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Target {
    Barrier,
    Recovery,
}

impl Target {
    fn path(self, step: &str) -> String {
        match self {
            Self::Barrier => format!("sys/rekey/{step}"),
            Self::Recovery => format!("sys/rekey-recovery-key/{step}"),
        }
    }

    fn backup_path(self) -> &'static str {
        match self {
            Self::Barrier => "sys/rekey/backup",
            Self::Recovery => "sys/rekey/recovery-key-backup",
        }
    }
}

pub async fn run(args: Rekey, client: &Client) -> Result<Report, Failure> {
    if args.backup_retrieve {
        return backed_up(client.send(Request::get(args.target.backup_path())).await?.data());
    }
    if args.backup_delete {
        client.send(Request::delete(args.target.backup_path())).await?;
        return Ok(Report::done("Success! Deleted the backup of the keys (if there was one)"));
    }

    let step = if args.verify && !args.init { "verify" } else { "init" };
    let path = args.target.path(step);
    if args.init {
        let request = RekeyRequest {
            secret_shares: args.key_shares.into(),
            secret_threshold: args.key_threshold.into(),
            pgp_keys: pgp_keys::read_all(&args.pgp_keys)?.into(),
            backup: args.backup,
            // Otherwise the loss of one response would lose the only keys.
            require_verification: args.verify || !args.backup,
            stored_shares: 0,
            credential: quorum::credential(args.key),
        };
        let body = request.to_body();
        // Without recovery keys there is no quorum to ask, so the server creates the first keys at once.
        if matches!(args.target, Target::Recovery) && has_no_keys(client).await? {
            let answer =
                first_running(client).await.send(Request::put("sys/rotate/recovery/init", body)).await?;
            return first_keys(answer.data());
        }
        let answer = client.send(Request::put(path, body)).await?.into_body();
        return Ok(with_warnings(report(&answer, false), RekeyStatus::from_json(&answer)?.warnings));
    }

    if args.status {
        return Ok(report(&client.send(Request::get(path)).await?.into_body(), args.verify));
    }
    if args.cancel {
        let body = quorum::credential(args.key).to_body();
        client.send(Request::delete(path).body(body)).await?;
        return Ok(Report::done(if args.verify {
            "Success! The verification of the new keys starts again"
        } else {
            "Success! Canceled rekeying (if it was started)"
        }));
    }

    // Without one of the flags above, the command submits a key share.
    let nonce = match args.nonce {
        Some(nonce) => nonce,
        None => running(client, path).await?,
    };
    let body = quorum::submission(args.key, nonce)?;
    let update = args.target.path(if args.verify { "verify" } else { "update" });
    let answer = client.send(Request::put(update, body)).await?.into_body();
    let result = RekeyResult::from_json(&answer)?;

    let shown = match (result.complete, args.verify) {
        (true, true) => {
            let mut replaced = Report::new("Success! The new keys have replaced the old ones.\n", &answer);
            replaced.warn(EARLIER_BACKUPS);
            replaced
        }
        (true, false) => new_keys(&answer, args.target)?,
        (false, verify) => report(&answer, verify),
    };
    Ok(with_warnings(shown, result.warnings))
}

fn with_warnings(mut report: Report, warnings: Vec<String>) -> Report {
    for warning in warnings {
        report.warn(warning);
    }
    report
}

/// Returns the nonce of the rekey that is in progress.
async fn running(client: &Client, path: String) -> Result<String, Failure> {
    let status = client.send(Request::get(path)).await?.into_body();
    match RekeyStatus::from_json(&status)?
        .attempt
        .map(|attempt| attempt.nonce)
        .filter(|nonce| !nonce.is_empty())
    {
        Some(nonce) => Ok(nonce),
        None => Err(Failure::refused("no rekey is in progress: start one with --init")),
    }
}

/// Reports the progress of the rekey, or of the verification of the new keys if `verify` is set.
fn report(answer: &Value, verify: bool) -> Report {
    let (required, titles) = if verify { ("t", &VERIFY_TITLES[..]) } else { ("required", &TITLES[..]) };
    quorum::report(answer, required, titles)
}

/// Whether the cluster unseals automatically and has no recovery keys.
async fn has_no_keys(client: &Client) -> Result<bool, Failure> {
    let status = client.send(Request::get("sys/seal-status")).await?.into_body();
    let status = SealStatus::from_json(&status)?;
    Ok(status.recovery_seal && status.shares == 0)
}

/// Reports the first recovery keys of a cluster that had none.
fn first_keys(answer: &Value) -> Result<Report, Failure> {
    let made = NewKeyShares::from_json(answer)?;
    let mut text = key_lines(&made);
    text.push_str("\nThese recovery keys are shown only now: distribute them to different people.\n");
    if let Some(nonce) = made.verification_nonce.as_deref().filter(|nonce| !nonce.is_empty()) {
        text.push_str(&format!(
            "They are valid once a quorum of them is verified:\n\
             conclave operator rekey --target=recovery --verify --nonce={nonce}\n"
        ));
    }
    if made.encryption.pgp_fingerprints.is_some() {
        text.push_str(pgp_keys::HOW_TO_DECRYPT);
    }
    Ok(Report::new(text, answer))
}

fn key_lines(made: &NewKeyShares) -> String {
    let mut text = String::new();
    for (index, key) in made.keys_base64.iter().enumerate() {
        let holder = made.encryption.pgp_fingerprints.as_ref().and_then(|all| all.get(index));
        let holder =
            holder.map(|fingerprint| format!(" fingerprint: {fingerprint}; value")).unwrap_or_default();
        text.push_str(&format!("Key {}{holder}: {key}\n", index + 1));
    }
    text
}

/// Reports the new keys. They cannot be shown again, unless the cluster keeps a copy (`--backup`).
fn new_keys(answer: &Value, target: Target) -> Result<Report, Failure> {
    let made = NewKeyShares::from_json(answer)?;
    let mut text = key_lines(&made);
    let target_flag = match target {
        Target::Barrier => "",
        Target::Recovery => " --target=recovery",
    };
    match &made.verification_nonce {
        Some(nonce) => text.push_str(&format!(
            "\nThe old keys stay valid until a quorum of the new ones is verified:\n\
             conclave operator rekey{target_flag} --verify --nonce={nonce}\n"
        )),
        None if made.encryption.backup => text.push_str("\nThe old keys are no longer valid.\n"),
        None => text.push_str(
            "\nThe old keys are no longer valid. The new ones are shown only now: distribute them to \
             different people.\n",
        ),
    }
    if made.encryption.backup {
        text.push_str("The cluster keeps a copy of the new keys: --backup-retrieve shows it, --backup-delete deletes it.\n");
    }
    if made.encryption.pgp_fingerprints.is_some() {
        text.push_str(pgp_keys::HOW_TO_DECRYPT);
    }

    let mut shown = Report::new(text, answer);
    if made.verification_nonce.is_none() {
        shown.warn(EARLIER_BACKUPS);
    }
    Ok(shown)
}

/// Reports the PGP-encrypted keys that `--backup` has stored in the cluster.
fn backed_up(answer: &Value) -> Result<Report, Failure> {
    let backup = KeyShareBackup::from_json(answer)?;
    let mut text = format!("Nonce: {}\n", backup.nonce);
    for (fingerprint, keys) in backup.keys_base64 {
        for key in keys {
            text.push_str(&format!("Key of {fingerprint}: {key}\n"));
        }
    }
    Ok(Report::new(format!("{text}\n{}", pgp_keys::HOW_TO_DECRYPT), answer))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::Format;

    #[test]
    fn new_keys_are_shown_with_what_is_left_to_do() {
        let mut answer =
            json!({"complete": true, "keys_base64": ["qg==", "uw=="], "verification_nonce": "n-1"});
        let text = new_keys(&answer, Target::Barrier).unwrap().render(Format::Table, None).unwrap();
        assert!(text.starts_with("Key 1: qg==\nKey 2: uw==\n\nThe old keys stay valid"), "{text}");
        assert!(text.contains("--nonce=n-1"), "{text}");
        answer.as_object_mut().unwrap().remove("verification_nonce");
        assert!(
            new_keys(&answer, Target::Barrier)
                .unwrap()
                .render(Format::Table, None)
                .unwrap()
                .contains("no longer valid")
        );
    }

    #[test]
    fn progress_is_shown_of_what_runs() {
        let answer = json!({"nonce": "n-1", "started": true, "t": 2, "n": 3, "progress": 1, "required": 3,
            "verification_required": true});
        let text = report(&answer, false).render(Format::Table, None).unwrap();
        assert!(
            text.contains("Progress") && text.contains("1/3") && !text.contains("Verification Nonce"),
            "{text}"
        );
        let answer = json!({"nonce": "n-2", "started": true, "t": 2, "n": 3, "progress": 1});
        let text = report(&answer, true).render(Format::Table, None).unwrap();
        assert!(text.contains("1/2"), "{text}");
    }
}
