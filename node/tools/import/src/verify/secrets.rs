//! Compares key-value secrets: every version that can be read, and their metadata.

use conclave_client::Request;
use conclave_schema::Response;
use serde_json::Value;

use super::findings::{Finding, Verdict, expect};
use super::members;
use super::servers::Servers;
use crate::json::{lenient, object, unix_ms};
use crate::responses::{SecretVersion, VersionState};

const METADATA: &str = "current_version max_versions cas_required custom_metadata";

#[derive(Response)]
struct Metadata {
    /// The state of each version, by its number.
    versions: Value,
}

/// Compares a KV v1 secret.
pub async fn plain(servers: &Servers, path: &str) -> Verdict {
    let (source, target) = servers.both(Request::get(path)).await?;
    expect(source == target, "its value differs")
}

/// Compares a KV v2 secret: its metadata, and the value and state of each version.
pub async fn versioned(servers: &Servers, mount: &str, name: &str) -> Verdict {
    let (source, target) = servers.same(Request::get(format!("{mount}metadata/{name}")), METADATA).await?;
    let [versions_there, versions_here] =
        [&source, &target].map(|metadata| lenient::<Metadata>(metadata).versions);

    let mut has_changed = false;
    for (number, state) in object(&versions_there) {
        if was_removed_or_restored(servers, &lenient(state), &lenient(&versions_here[number])) {
            has_changed = true;
            continue;
        }

        let request = Request::get(format!("{mount}data/{name}")).query("version", number);
        let (there, here) = servers.each(request).await?;
        let [there, here] = [&there, &here].map(lenient::<SecretVersion>);
        expect(is_equal(&there.data, &here.data), &format!("the value of version {number} differs"))?;
        let states = members::compare(state, &versions_here[number], "created_time deletion_time destroyed");
        expect(states.is_ok(), &format!("version {number} differs in its times, or in being destroyed"))?;
    }

    expect(object(&versions_there).len() == object(&versions_here).len(), "it has more versions here")?;
    if has_changed { Err(Finding::changed_since()) } else { Ok(()) }
}

/// Whether a client of the source has deleted, undeleted or destroyed a version since the snapshot of a
/// rehearsal. None of these changes the secret's `updated_time`. `source` and `target` are the version's states.
fn was_removed_or_restored(servers: &Servers, source: &VersionState, target: &VersionState) -> bool {
    if servers.snapshot_ms.is_none() || target.destroyed != Some(false) {
        return false;
    }

    let [deleted_there, deleted_here] = [source, target].map(|state| unix_ms(&state.deletion_time));
    let was_deleted = deleted_there != deleted_here && servers.is_after_snapshot(deleted_there);
    let was_undeleted = source.deletion_time.is_empty() && deleted_here.is_some();
    was_deleted || was_undeleted || source.is_destroyed()
}

/// Whether two values of a secret are equal. Numbers are compared as doubles, because Vault stores them as
/// they were written, but rounds them to doubles in responses.
pub fn is_equal(source: &Value, target: &Value) -> bool {
    match (source, target) {
        (Value::Number(source), Value::Number(target)) => source.as_f64() == target.as_f64(),
        (Value::Array(source), Value::Array(target)) => {
            source.len() == target.len() && source.iter().zip(target).all(|(one, other)| is_equal(one, other))
        }
        (Value::Object(source), Value::Object(target)) => {
            source.len() == target.len()
                && source.iter().all(|(name, one)| target.get(name).is_some_and(|other| is_equal(one, other)))
        }
        _ => source == target,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_equal;

    #[test]
    fn order_blanks_and_empty_fields_are_part_of_a_value() {
        assert!(is_equal(&json!({ "a": [1] }), &json!({ "a": [1.0] })));
        for other in
            [json!({ "a": ["x", 1] }), json!({ "a": [1, "x\n"] }), json!({ "a": [1, "x"], "b": null })]
        {
            assert!(!is_equal(&json!({ "a": [1, "x"] }), &other), "{other}");
        }
    }
}
