//! Finds the key-value mount that a path lies in, and its version, as Vault's own client does: by asking
//! `sys/internal/ui/mounts`.

use conclave_api::system::ServingMount;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use serde_json::Value;

use crate::failure::Failure;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// Unversioned: one value for each key.
    One,
    /// Versioned, with metadata.
    Two,
}

/// A key and the mount that contains it.
#[derive(Clone)]
pub struct Location {
    mount: String,
    version: Version,
    /// The path below the mount, which is empty for the mount itself.
    key: String,
}

/// The endpoints of a key below a versioned mount.
#[derive(Clone, Copy)]
pub enum Kind {
    Data,
    Metadata,
    Delete,
    Undelete,
    Destroy,
    Import,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Metadata => "metadata",
            Self::Delete => "delete",
            Self::Undelete => "undelete",
            Self::Destroy => "destroy",
            Self::Import => "import",
        }
    }
}

impl Location {
    /// Asks the server for the mount of a path. `mount` is the value of `--mount`. Without it, `path` begins
    /// with the mount.
    pub async fn find(client: &Client, mount: Option<&str>, path: &str) -> Result<Self, Failure> {
        let path = trimmed(path);
        let requested = mount.map_or(path, trimmed);
        if requested.is_empty() {
            return Err(Failure::usage("the path is empty: give a mount and a key, such as secret/payment"));
        }

        let request = Request::get(format!("sys/internal/ui/mounts/{requested}")).unwrapped();
        let answer = client.send(request).await;
        let answer = answer.map_err(|error| match error.refusal() {
            // A second error message is the server's own advice, so no hint is added.
            Some(refusal) if refusal.errors().len() > 1 => error.into(),
            _ => Failure::with_permission_hint(error, &no_engine(requested)),
        })?;
        Self::from_answer(answer.data(), requested, mount.map(|_| path))
    }

    /// Builds the location from the server's response about the path `requested`. If that path came from `--mount`,
    /// `below_mount` is the path that the user gave beside the flag.
    fn from_answer(data: &Value, requested: &str, below_mount: Option<&str>) -> Result<Self, Failure> {
        let serving = ServingMount::from_json(data)?;
        let mount = trimmed(&serving.path);
        let below = match requested.strip_prefix(mount) {
            Some(rest) if !mount.is_empty() && (rest.is_empty() || rest.starts_with('/')) => rest,
            _ => return Err(Failure::refused("the server did not report the mount of the path")),
        };

        let version = match serving.mount.version() {
            Some("2") => Version::Two,
            _ => Version::One,
        };

        // The path in --mount may be longer than the mount's; the rest belongs to the key.
        let parts = [trimmed(below), below_mount.unwrap_or_default()];
        let key = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
        Ok(Self { mount: mount.to_owned(), version, key })
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Fails if the location is the mount itself, because a value needs a key.
    pub fn with_key(self) -> Result<Self, Failure> {
        if self.key.is_empty() {
            return Err(Failure::usage(format!(
                "the path names only the mount {}/: add the secret's key",
                self.mount
            )));
        }
        Ok(self)
    }

    /// Refuses a mount without versions.
    pub fn versioned(self) -> Result<Self, Failure> {
        match self.version {
            Version::Two => Ok(self),
            Version::One => Err(Failure::usage(format!(
                "the mount {}/ is key-value version 1, which keeps no versions: this command requires \
                 version 2",
                self.mount
            ))),
        }
    }

    /// Returns the key's path below the mount.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the location of another key in the same mount.
    #[must_use]
    pub fn at(&self, key: &str) -> Self {
        Self { key: key.to_owned(), ..self.clone() }
    }

    /// Returns the path as users type it.
    pub fn shown(&self) -> String {
        trimmed(&format!("{}/{}", self.mount, self.key)).to_owned()
    }

    /// Returns the API path of the key.
    pub fn path(&self, kind: Kind) -> String {
        let middle = match self.version {
            Version::One => "",
            Version::Two => kind.as_str(),
        };
        let parts = [self.mount.as_str(), middle, self.key.as_str()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }
}

fn trimmed(path: &str) -> &str {
    path.trim_matches('/')
}

/// Returns the hint for a denied lookup. The server does not tell a caller without rights whether a mount
/// exists, so the denial may also mean that there is none.
fn no_engine(requested: &str) -> String {
    let mount = requested.split('/').next().unwrap_or_default();
    format!("If no engine is mounted at {mount}/, enable one: conclave secrets enable -path={mount} kv-v2")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(mount: &str, version: &str, requested: &str, below_mount: Option<&str>, expect: &str) {
        let data = json!({"path": mount, "options": {"version": version}});
        let location = Location::from_answer(&data, requested, below_mount).unwrap();
        assert_eq!(location.path(Kind::Data), expect);
    }

    #[test]
    fn the_kind_goes_between_mount_and_key() {
        check("secret/", "2", "secret/a/b", None, "secret/data/a/b");
        check("deep/er/kv/", "2", "deep/er/kv/a", None, "deep/er/kv/data/a");
        check("secret/", "2", "secret", Some("a"), "secret/data/a");
        check("secret/", "2", "secret", None, "secret/data");
        check("secret/", "2", "secret/data/a", None, "secret/data/data/a");
    }

    #[test]
    fn a_mount_without_versions_has_no_kinds() {
        check("kv1/", "1", "kv1/a", None, "kv1/a");
        let unversioned =
            Location::from_answer(&json!({"path": "kv1/", "options": null}), "kv1/a", None).unwrap();
        assert_eq!(unversioned.version(), Version::One);
        assert_eq!(unversioned.versioned().err().map(|failure| failure.code()), Some(1));
    }

    #[test]
    fn an_answer_about_another_mount_is_not_believed() {
        let data = json!({"path": "sec/", "options": {"version": "2"}});
        assert!(Location::from_answer(&data, "secret/a", None).is_err());
        assert!(Location::from_answer(&json!({}), "secret/a", None).is_err());
    }

    #[test]
    fn a_value_needs_a_key() {
        let data = json!({"path": "secret/", "options": {"version": "2"}});
        let location = Location::from_answer(&data, "secret", None).unwrap();
        assert_eq!(location.with_key().err().map(|failure| failure.code()), Some(1));
    }
}
