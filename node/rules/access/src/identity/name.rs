//! Names, IDs and metadata of entities, aliases and groups.
//!
//! A generated name has 16 hex digits, because the 8 of Vault would collide.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error, fields};
use conclave_schema::{Invalid, lenient};
use serde_json::{Map, Value};

/// Longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 512;
const ID_BYTES_MAX: usize = 128;
/// Limits for the metadata of one entity, alias or group: entries, and bytes of a key and of a value.
pub const METADATA_ENTRIES_MAX: usize = 64;
pub const METADATA_KEY_BYTES_MAX: usize = 128;
pub const METADATA_VALUE_BYTES_MAX: usize = 512;
/// Random bytes in the name of an entity or a group that was made without a name.
const GENERATED_NAME_BYTES: usize = 8;

/// Checks that a name can be stored. It is never corrected, since the result could be the name of another
/// entity.
pub fn checked(name: &str) -> Result<&str, Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(unusable());
    }
    Ok(name)
}

/// Refuses a new name with spaces at its ends, because it looks like another name. An imported record may
/// have such a name, and keeps it: `present` is the name that the record has.
pub fn refuse_new_padding(name: &str, present: Option<&str>) -> Result<(), Error> {
    if name.trim() != name && present.is_none_or(|present| !names_match(present, name)) {
        return Err(unusable());
    }
    Ok(())
}

fn unusable() -> Error {
    Error::invalid(format!(
        "a name must have 1 to {NAME_BYTES_MAX} bytes, no control characters, and no spaces at its ends"
    ))
}

/// Returns the form in which a name is looked up. Two names with the same form count as the same.
pub fn normal(name: &str) -> String {
    name.to_lowercase()
}

/// Whether the name `reported`, which a login supplied, matches the stored name `known`. Names are looked up in
/// lower case, and that conversion turns some non-ASCII characters into ASCII letters. So a lookup alone may
/// find a name that is really a different one.
pub fn names_match(known: &str, reported: &str) -> bool {
    // Nearly every login has the name in the spelling that is stored.
    known == reported
        || (normal(known) == normal(reported)
            && known
                .chars()
                .map(|character| character.is_ascii())
                .eq(reported.chars().map(|character| character.is_ascii())))
}

/// Generates a name for an entity or a group without one.
pub fn generate(ctx: &mut Context<'_>, what: &str) -> String {
    let mut bytes = [0; GENERATED_NAME_BYTES];
    ctx.rng.fill_bytes(&mut bytes);
    format!("{what}_{}", hex::encode(bytes))
}

/// Generates a random UUID.
pub fn new_id(ctx: &mut Context<'_>) -> String {
    let mut bytes = [0; 16];
    ctx.rng.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
}

/// Reads an ID that another server has made from a field of `body`. In a namespace of OpenBao, such an ID
/// ends in a dot and the namespace's ID.
pub fn imported_id(body: &Map<String, Value>, field: &str) -> Result<String, Invalid> {
    match lenient::text(body, field)? {
        Some(id) if id.len() <= ID_BYTES_MAX && fields::is_name(&id) => Ok(id),
        _ => lenient::required_id(body, field),
    }
}

/// Checks the size of metadata. `field` names it in the error message.
///
/// # Errors
/// [`Error::Invalid`]: the metadata exceeds a limit.
pub fn checked_metadata(
    pairs: BTreeMap<String, String>,
    field: &str,
) -> Result<BTreeMap<String, String>, Error> {
    if pairs.len() > METADATA_ENTRIES_MAX {
        return Err(Error::invalid(format!("{field} has at most {METADATA_ENTRIES_MAX} entries")));
    }
    let fits = |(key, value): (&String, &String)| {
        !key.is_empty() && key.len() <= METADATA_KEY_BYTES_MAX && value.len() <= METADATA_VALUE_BYTES_MAX
    };
    if !pairs.iter().all(fits) {
        return Err(Error::invalid(format!(
            "keys of {field} have 1 to {METADATA_KEY_BYTES_MAX} bytes, and values at most \
             {METADATA_VALUE_BYTES_MAX}"
        )));
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_taken_as_it_is_or_not_at_all() {
        for name in ["alice", "a/b", "Zoë", "cn=alice,dc=corp", "two words"] {
            assert_eq!(checked(name), Ok(name));
        }
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        for name in ["", "a\nb", "a\u{0}", "\u{7f}", &long] {
            assert!(checked(name).is_err());
        }
        for name in [" ", " alice", "alice ", "alice\u{a0}"] {
            assert!(
                refuse_new_padding(name, None).is_err() && refuse_new_padding(name, Some("alice")).is_err()
            );
            assert_eq!(refuse_new_padding(name, Some(name)), Ok(()));
        }
    }

    #[test]
    fn spellings_of_one_name_are_one_name() {
        assert_eq!(normal("Alice"), normal("aLICE"));
        assert_eq!(normal("ZOË"), normal("zoë"));
        // The Kelvin sign.
        assert_eq!(normal("\u{212a}"), normal("k"));
    }
}
