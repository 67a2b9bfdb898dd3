//! Derives a secret's engine and path from the name of its key. The engine decides what a delete does, and
//! whether versions expire.

/// First segment of the keys of a KV v1 mount.
pub const PLAIN: &str = "plain";
/// First segment of the keys that stand for the custom metadata of another key's secret.
pub const METADATA: &str = "meta";
/// Prefix of the keys whose versions expire. The lifetime in milliseconds follows the prefix.
pub const FLEETING: &str = "lasts-";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location<'k> {
    /// KV v2: a delete hides the newest version, and the name stays.
    Versioned { path: &'k str },
    /// KV v1: a delete removes the secret, including its name.
    Plain { path: &'k str },
    /// A note in the custom metadata of the versioned secret at `path`.
    Metadata { path: &'k str },
    /// KV v2, where every version expires `after_ms` after it was written.
    Fleeting { after_ms: u64, path: &'k str },
}

impl<'k> Location<'k> {
    /// Parses the location from the name of a key or a folder.
    #[must_use]
    pub fn of(key: &'k str) -> Self {
        let Some((first, path)) = key.split_once('/') else { return Self::Versioned { path: key } };
        let after_ms = first.strip_prefix(FLEETING).and_then(|text| text.parse().ok());
        match (first, after_ms) {
            (PLAIN, _) => Self::Plain { path },
            (METADATA, _) => Self::Metadata { path },
            (_, Some(after_ms)) => Self::Fleeting { after_ms, path },
            _ => Self::Versioned { path: key },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_part_of_a_key_says_where_its_secret_lives() {
        assert_eq!(Location::of("e1/k2"), Location::Versioned { path: "e1/k2" });
        assert_eq!(Location::of("plain/e1/k2"), Location::Plain { path: "e1/k2" });
        assert_eq!(Location::of("meta/e1/k2"), Location::Metadata { path: "e1/k2" });
        assert_eq!(Location::of("lasts-5000/k2"), Location::Fleeting { after_ms: 5000, path: "k2" });
        assert_eq!(Location::of("lasts-long/k2"), Location::Versioned { path: "lasts-long/k2" });
        assert_eq!(Location::of("plainly"), Location::Versioned { path: "plainly" });
    }
}
