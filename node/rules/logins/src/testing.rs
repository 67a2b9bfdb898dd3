//! A cluster in memory with this crate's methods. It is a type of this crate, so that each method's tests can add to it.

use std::ops::{Deref, DerefMut};

use conclave_access::identity::{self, Alias};
use conclave_access::token::TokenEntry;
use conclave_kernel::{Context, Error};
use conclave_system::testing::logins;

pub struct World(logins::World);

impl World {
    pub fn new() -> Self {
        Self(logins::World::new(crate::METHODS))
    }

    pub fn from(&mut self, address: &str) -> &mut Self {
        self.0.from(address);
        self
    }

    /// The alias of a login.
    pub fn alias(&mut self, auth: &serde_json::Value) -> Alias {
        let entity = self.plan(|ctx| identity::entity(ctx, auth["entity_id"].as_str().unwrap()));
        entity.unwrap().unwrap().value.aliases.remove(0)
    }

    /// The token of a login, as if another server had issued it, and kept `internal` for its renewals.
    pub fn imported(&mut self, auth: &serde_json::Value, internal: &serde_json::Value) -> TokenEntry {
        let mut entry =
            TokenEntry::clone(&self.identify(auth["client_token"].as_str().unwrap()).unwrap().entry);
        let mut origin = entry.login.take().unwrap();
        origin.principal.clear();
        let method = crate::METHODS.iter().find(|method| method.kind() == origin.method).unwrap();
        self.plan(|ctx| method.adopt_token(ctx, internal.as_object().unwrap(), &mut origin, &mut entry))
            .unwrap();
        entry.login = Some(origin);
        entry
    }
}

impl Deref for World {
    type Target = logins::World;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for World {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Whether the user or role of a token allows its renewal.
pub fn renewal_terms(ctx: &Context<'_>, entry: &TokenEntry) -> Result<(), Error> {
    let origin = entry.login.as_ref().unwrap();
    let method = crate::METHODS.iter().find(|method| method.kind() == origin.method).unwrap();
    method.renewal_terms(ctx, origin, entry).map(drop)
}

/// `base` with the members of `changes`. A member that is null there is removed.
pub fn changed(mut base: serde_json::Value, changes: &serde_json::Value) -> serde_json::Value {
    let members = base.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    base
}
