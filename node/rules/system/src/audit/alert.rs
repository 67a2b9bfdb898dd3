//! The record of an alert, which is not about one request.

use serde_json::{Value, json};

use super::hash::Salt;
use super::write::{member, raw, text, time};
use crate::alert::Alert;

/// Appends the record of an alert. Accessors are hashed as in other records, paths are in clear.
pub fn write_alert(alert: &Alert, time_ns: i128, salt: &Salt, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"time\":");
    time(time_ns, out);
    member("type", "alert", out);
    let mut described = alert.described();
    if !alert.client.accessor.is_empty() {
        described.insert("accessor".to_owned(), json!(salt.hash(&alert.client.accessor)));
    }
    let mut json = Vec::new();
    text(&Value::Object(described), &mut json);
    raw("alert", &json, out);
    out.push(b'}');
}
