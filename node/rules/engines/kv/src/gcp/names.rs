//! Parses Google's resource names, and defines the query parameters that carry their parts in a request to
//! the mount.

use conclave_kernel::Error;

use super::status::invalid;

pub(super) const LOCATION: &str = "location";
pub(super) const VERSION: &str = "version";
pub(super) const FILTER: &str = "filter";
pub(super) const PAGE_SIZE: &str = "page_size";
pub(super) const PAGE_TOKEN: &str = "page_token";
pub(super) const UPDATE_MASK: &str = "update_mask";
pub(super) const LATEST: &str = "latest";
const ID_BYTES_MAX: usize = 255;

/// `projects/PROJECT[/locations/LOCATION][/secrets/SECRET[/versions/VERSION]]`. A part that is left out is
/// empty.
pub(super) struct Name<'n> {
    pub project: &'n str,
    pub location: &'n str,
    pub secret: &'n str,
    pub version: &'n str,
}

/// The kind of resource that a name ends with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Project,
    Secret,
    Version,
}

impl<'n> Name<'n> {
    pub fn parse(text: &'n str, level: Level) -> Result<Self, Error> {
        let mut segments = text.split('/').peekable();
        let mut id_after =
            |collection: &str| segments.next_if_eq(&collection).map(|_| segments.next().unwrap_or(""));
        let parts = ["projects", "locations", "secrets", "versions"].map(&mut id_after);

        let found = parts.map(|part| part.is_some());
        let (is_whole, below) = match level {
            Level::Project => (matches!(found, [true, _, false, false]), ""),
            Level::Secret => (matches!(found, [true, _, true, false]), "/secrets/NAME"),
            Level::Version => (matches!(found, [true, _, true, true]), "/secrets/NAME/versions/VERSION"),
        };
        if !is_whole || parts.contains(&Some("")) || segments.next().is_some() {
            return Err(invalid(format!(
                "The resource name does not match the expected format [projects/MOUNT{below}]."
            )));
        }

        let [project, location, secret, version] = parts.map(Option::unwrap_or_default);
        if matches!(project, "sys" | "auth" | "identity" | "cubbyhole") {
            return Err(invalid("The project is the path of a KV version 2 mount, such as secret."));
        }
        if ![location, version].into_iter().all(|part| part.is_empty() || is_id(part)) {
            return Err(invalid(
                "A location or a version has only letters, digits, hyphens and underscores.",
            ));
        }
        if level != Level::Project {
            check_secret_id(secret)?;
        }
        Ok(Self { project, location, secret, version })
    }
}

pub(super) fn is_id(text: &str) -> bool {
    (1..=ID_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

pub(super) fn check_secret_id(id: &str) -> Result<(), Error> {
    if is_id(id) {
        return Ok(());
    }
    Err(invalid(format!("A secret ID has 1 to {ID_BYTES_MAX} letters, digits, hyphens and underscores.")))
}
