//! A secret that can be searched for: where a parser refuses, it must not repeat what it was given.

use serde_json::{Map, Value};

/// The secret. No mutation of other input produces it.
pub const CANARY: &str = "hunter2-canary";
/// Stands for the canary in an input, so that libFuzzer can put it anywhere with one byte.
const MARK: char = '^';

/// Returns the text with every mark replaced by the canary.
pub fn planted(text: &str) -> String {
    text.replace(MARK, CANARY)
}

/// Replaces the marks in all string values of a body. Field names are left alone, because warnings repeat
/// them. So are the fields in `spared`, whose values an error message may repeat, such as a mount's path.
pub fn plant(body: &mut Map<String, Value>, spared: &[&str]) {
    for (_, value) in body.iter_mut().filter(|(name, _)| !spared.contains(&name.as_str())) {
        plant_in(value);
    }
}

fn plant_in(value: &mut Value) {
    match value {
        Value::String(text) => *text = planted(text),
        Value::Array(items) => items.iter_mut().for_each(plant_in),
        Value::Object(fields) => fields.values_mut().for_each(plant_in),
        _ => {}
    }
}

/// # Panics
/// If the output contains the canary.
#[track_caller]
pub fn assert_absent(text: &str) {
    assert!(!text.contains(CANARY), "a secret is repeated: {text}");
}

/// # Panics
/// If ciphertext contains the canary.
#[track_caller]
pub fn assert_absent_in(bytes: &[u8]) {
    let found = bytes.windows(CANARY.len()).any(|window| window == CANARY.as_bytes());
    assert!(!found, "a secret stands in clear in what is stored");
}
