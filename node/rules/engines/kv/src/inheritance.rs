//! Makes a secret inherit all keys of another. `v2/expansion.rs` resolves the inherited keys at each read.

use conclave_kernel::json_text::JsonText;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use serde_json::json;

use crate::reference_syntax::{ALL_KEYS, Reference};
use crate::v2::value::Value;
use crate::v2::{Author, Slot, data};

/// Plans a next version that has no keys of its own, and inherits those of `parent`, a path as `kv get` takes
/// it. The caller must have checked the rights.
pub fn plan(
    ctx: &mut Context<'_>,
    mount: &Mount,
    path: &str,
    parent: &str,
    requester: Requester<'_>,
) -> Result<Txn, Error> {
    let path = crate::path_to_change(path)?;
    let slot = Slot::load(ctx, mount, &path)?;
    if let Some(meta) = &slot.meta {
        meta.check_not_deleted()?;
    }

    let fields = json!({ ALL_KEYS: Reference { path: parent, field: ALL_KEYS }.shown() });
    let value = Value::from_fields(JsonText::of(&fields).into_bytes()).with_references(true);
    let (plan, _) = data::next_version(ctx, slot, &value, None, &Author::from_requester(requester))?;
    Ok(plan.txn)
}
