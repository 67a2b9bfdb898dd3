//! `conclave operator snapshot verify`: tells whether a file on this machine is a whole backup, and its contents.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use conclave_core::seal::SealConfig;
use conclave_kernel::time::time_text;
use serde_json::{Value, json};

use super::contents::{Contents, verify};

/// The contents of the backup at `path`.
///
/// # Errors
/// Why it is none, or not whole.
pub fn run(path: &Path) -> Result<Value, String> {
    let fault = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let file = File::open(path).map_err(|error| fault(&error))?;
    let contents = verify(BufReader::new(file)).map_err(|error| fault(&error))?;
    Ok(report(&contents))
}

fn report(contents: &Contents) -> Value {
    let Contents { meta, records, seal, .. } = contents;
    json!({
        "format": meta.version,
        "made_by": Some(&meta.made_by).filter(|version| !version.is_empty()),
        "made_at": time_text(meta.time_ms),
        "cluster_id": contents.cluster_id(),
        "index": meta.index,
        "records": records,
        "seal": seal.as_ref().map(describe_seal),
        "restores_anywhere": contents.restores_anywhere(),
    })
}

/// The seal that opens the backup, as far as that is no secret.
fn describe_seal(seal: &SealConfig) -> Value {
    json!({
        "type": seal.seal_type().as_str(),
        "shares": seal.shares(),
        "threshold": seal.threshold(),
        "shares_made_at": seal.shares_created_ms().map(time_text),
        "static_key": seal.static_key_id(),
    })
}
