//! Single items that are read at their own path, but written through a special route for imports.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::Value;

use crate::importer::journal::Change;
use crate::importer::{DIFFERS, Importer, Outcome};
use crate::json::has_members;
use crate::removal::Removal;
use crate::server::read_if_present;

pub struct Routed<'a> {
    /// The label under which the report counts the item.
    pub kind: &'static str,
    pub path: &'a str,
    /// The source's item, in the shape of a read's response.
    pub source: &'a Value,
    /// The request that writes the item.
    pub request: Request,
    /// Whether the target's item may be replaced without `-overwrite`.
    pub is_default: bool,
    /// Whether the route can only create, so that the target's item must be deleted first.
    pub only_creates: bool,
}

impl<'a> Routed<'a> {
    pub fn new(kind: &'static str, path: &'a str, source: &'a Value, request: Request) -> Self {
        Self { kind, path, source, request, is_default: false, only_creates: false }
    }

    /// Writes the item under the same conditions as [`Importer::put`].
    pub async fn put(self, importer: &mut Importer) -> Result<Outcome, Failure> {
        let Self { kind, path, source, request, is_default, only_creates } = self;
        let before = read_target(importer, path).await?;
        let is_same = before.as_ref().is_some_and(|target| has_members(target, source));

        let change = importer.detect_change(path, source, before.as_ref()).await?;
        match change {
            Change::Unchanged => return Ok(Outcome::Same),
            Change::Conflict => return Ok(Outcome::Differs),
            Change::DeletedHere => return Ok(Outcome::Refused),
            Change::New if before.is_some() && !(is_same || is_default || importer.overwrites) => {
                importer.skip(format!("{path}: {DIFFERS}"));
                return Ok(Outcome::Differs);
            }
            Change::New | Change::Changed => {
                importer.record_intent(path, Removal::Delete(path.to_owned())).await?
            }
        }

        if change == Change::Changed || !is_same {
            if only_creates && before.is_some() {
                let deleted = importer.attempt(Request::delete(path)).await;
                importer.or_skip(path, deleted)?;
            }
            if !importer.send(kind, path, request).await? {
                return Ok(Outcome::Refused);
            }
        }

        let after = read_target(importer, path).await?.unwrap_or_default();
        importer.record_written(path, source, &after).await?;
        Ok(Outcome::Same)
    }
}

/// Reads an item of the target, through a route that may refuse to read an unknown item.
pub async fn read_target(importer: &mut Importer, path: &str) -> Result<Option<Value>, Failure> {
    let found = read_if_present(&importer.target(), Request::get(path)).await;
    importer.or_skip(path, found)
}

/// Whether this or an earlier import from storage has brought the item.
pub fn was_brought(importer: &Importer, path: &str) -> bool {
    importer.journal.as_ref().is_some_and(|journal| journal.knows(path))
}

/// Turns `-overwrite` off for a credential that may have been replaced at the target after a leak. Returns
/// the previous setting, which the caller must restore.
pub fn spare_replaced(importer: &mut Importer, path: &str) -> bool {
    let overwrites = importer.overwrites;
    importer.overwrites &= importer.revives() || !was_brought(importer, path);
    overwrites
}
