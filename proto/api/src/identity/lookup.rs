//! How requests name an entity or a group.

use conclave_schema::{Deferred, Invalid, Object, Request, Response, lenient};

/// Reads an ID or a name. An empty one counts as absent.
pub fn non_empty(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    Ok(lenient::text(body, name)?.filter(|text| !text.is_empty()))
}

/// The entity or group that a write is for.
#[derive(Default, Request)]
#[api(client)]
pub struct WriteTarget {
    /// The ID of the entity or group to update, if the path does not name one.
    #[api(with = non_empty)]
    pub id: Option<String>,
    /// A unique name. Default: the name in the path, or a generated one.
    #[api(with = non_empty)]
    pub name: Option<String>,
}

#[derive(Default, Request)]
#[api(client)]
pub struct IdentityLookupRequest {
    /// Look up by ID.
    #[api(with = non_empty)]
    pub id: Option<String>,
    /// Look up by name.
    #[api(with = non_empty)]
    pub name: Option<String>,
    /// Look up by the ID of an alias.
    #[api(with = non_empty)]
    pub alias_id: Option<String>,
    /// Look up by the name of an alias, together with `alias_mount_accessor`.
    #[api(with = non_empty)]
    pub alias_name: Option<String>,
    /// The accessor of the auth mount that has the alias `alias_name`.
    #[api(with = non_empty)]
    pub alias_mount_accessor: Option<String>,
}

#[derive(Request)]
#[api(client)]
pub struct PersonRequest {
    /// A login name, `MOUNT/NAME`, or the name or ID of an entity.
    #[api(required)]
    pub name: String,
    /// Create the entity of somebody who has never logged in.
    pub create: Deferred<Option<bool>>,
}

#[derive(Response)]
pub struct PersonEntity {
    pub id: String,
    pub name: String,
    /// Whether this request has created the entity.
    pub created: bool,
}
