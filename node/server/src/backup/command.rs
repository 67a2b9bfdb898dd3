//! `conclave operator snapshot verify`: tells whether a file on this machine is a whole backup, and its contents.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use conclave_api::cluster::offline::{BackupSeal, BackupSealConfig, VerifiedBackup};
use conclave_kernel::time::time_text;
use conclave_schema::Encode as _;
use conclave_system::seal::{SealConfig, Slot};
use serde_json::Value;

use super::contents::{Contents, verify};
use crate::config;
use crate::seal::auto::open_backup;

/// Verifies the backup at `path` and describes its contents. If a server's `configuration` is given, one of
/// its seals must open the backup. Must be called on a thread of the runtime that may block.
///
/// # Errors
/// The file is not a backup, is damaged, or does not open.
pub fn run(path: &Path, configuration: Option<&Path>) -> Result<Value, String> {
    let fault = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let file = File::open(path).map_err(|error| fault(&error))?;
    let contents = verify(BufReader::new(file)).map_err(|error| fault(&error))?;
    let mut report = report(&contents);

    if let Some(configuration) = configuration {
        let seals = config::seals_in(configuration).map_err(|error| error.to_string())?;
        let opened = tokio::runtime::Handle::current().block_on(open_backup(&seals, &contents));
        report.opened_by = Some(opened.map_err(|why| fault(&format!("the backup does not open: {why}")))?);
    }
    Ok(report.to_json())
}

fn report(contents: &Contents) -> VerifiedBackup {
    let Contents { meta, records, seal, .. } = contents;
    VerifiedBackup {
        format: meta.version,
        made_by: Some(&meta.made_by).filter(|version| !version.is_empty()).cloned(),
        made_at: time_text(meta.time_ms),
        cluster_id: contents.cluster_id(),
        index: meta.index,
        records: records.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect(),
        seal: seal.as_ref().map(describe_seal),
        restores_anywhere: contents.restores_anywhere(),
        opened_by: None,
    }
}

/// Describes the seal that opens the backup, without any secret.
fn describe_seal(seal: &SealConfig) -> BackupSealConfig {
    let describe = |slot: Slot| BackupSeal { seal: slot.described(), key_name: slot.key_name };
    BackupSealConfig {
        kind: seal.seal_type().to_owned(),
        seals: seal.slots().into_iter().map(describe).collect(),
        shares: seal.shares(),
        threshold: seal.threshold(),
        shares_made_at: seal.shares_created_ms().map(time_text),
        static_key: seal.static_key_id().map(str::to_owned),
    }
}
