//! Read access to the stored versions of an object, for reports. Nothing here checks rights.

use conclave_kernel::{Context, Error, stored};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::history::{History, Version};
use super::realm::Realm;

pub struct PastVersions<'a>(History<'a>);

impl<'a> PastVersions<'a> {
    /// Loads the list of an object's versions, without their contents. `path` is the object's permanent path.
    pub fn load(ctx: &Context<'_>, realm: Realm<'a>, path: &str) -> Result<Self, Error> {
        History::of_object(ctx, realm, path).map(Self)
    }

    /// Returns the versions, the oldest first.
    pub fn list(&self) -> &[Version] {
        &self.0.versions
    }

    /// Returns a version as a read showed it.
    pub fn shown(&self, ctx: &Context<'_>, version: &Version) -> Result<Value, Error> {
        self.0.shown(ctx, version)
    }

    /// Returns a version as a rollback would put it back.
    pub fn parse<T: DeserializeOwned>(&self, ctx: &Context<'_>, version: &Version) -> Result<T, Error> {
        serde_json::from_slice(&self.0.stored(ctx, version)?).map_err(|_| stored::unknown())
    }
}
