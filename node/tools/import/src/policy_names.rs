//! Stand-ins for policy names that are invalid at the target, and that no policy has at the source.
//!
//! Such a name grants nothing, but it cannot be dropped: a token is renewed only while it has the same names as its user.

use aws_lc_rs::digest;
use conclave_proto::policy_name;

/// Maximum number of letters and digits kept from the original name, so that people can recognise it.
const LETTERS_MAX: usize = 32;
const HASH_BYTES: usize = 8;

/// Returns the name itself if it is valid at the target, or else its stand-in. Returns `None` for a blank
/// name, which the source ignores too.
pub fn usable(name: &str) -> Option<String> {
    if policy_name::is_valid(name.trim()) {
        return Some(name.to_owned());
    }
    let name = name.trim().to_lowercase();
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).take(LETTERS_MAX).collect();
    let hash = digest::digest(&digest::SHA256, name.as_bytes());
    (!name.is_empty()).then(|| format!("undefined-{letters}-{}", hex::encode(&hash.as_ref()[..HASH_BYTES])))
}

/// Returns the report's line for a name that was replaced by its stand-in.
pub fn replaced_line(name: &str) -> Option<String> {
    let stand_in = usable(name)?;
    Some(format!(
        "the policy name {name:?}: it is {stand_in} here, because the name is not valid here. No policy has \
         this name there, so it grants nothing"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stand_ins_are_valid_and_differ_where_the_names_do() {
        for name in ["\"quoted\"", "a//b", "é", &"a".repeat(500)] {
            assert!(policy_name::is_valid(&usable(name).unwrap()), "{name}");
        }
        assert_eq!(usable(" Bob's"), usable("bob's"));
        assert_ne!(usable("'a'"), usable("\"a\""));
        assert_eq!(usable("DB Admins").as_deref(), Some("DB Admins"));
        assert_eq!(usable(" "), None);
    }
}
