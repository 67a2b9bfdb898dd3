//! Azure Key Vault's secrets: `/secrets/NAME` is the secret `NAME` of one KV v2 mount.
//!
//! [`wire`] translates a request into a request to the mount. The handlers respond in Key Vault's JSON.
//!
//! An earlier version shows the tags that it had when this API replaced them, or else the secret's. A
//! version's ID is AWS's UUID without hyphens. Every `api-version` is accepted.

mod bundle;
mod deleted;
mod errors;
mod listing;
mod parameters;
mod secrets;
pub mod wire;

use conclave_kernel::Operation::{Delete, List, Read, Write};

use crate::cloud::Action;

pub const ACTIONS: &[Action] = &[
    Action::new("DeleteSecret", Delete, "metadata", deleted::delete),
    Action::new("GetDeletedSecret", Read, "metadata", deleted::get),
    Action::new("GetDeletedSecrets", List, "metadata", listing::deleted_secrets),
    Action::new("GetSecret", Read, "data", secrets::get),
    Action::new("GetSecretVersions", Read, "metadata", listing::versions),
    Action::new("GetSecrets", List, "metadata", listing::secrets),
    Action::new("PurgeDeletedSecret", Delete, "metadata", deleted::purge),
    Action::new("RecoverDeletedSecret", Write, "undelete", deleted::recover),
    Action::new("SetSecret", Write, "data", secrets::set),
    // The handler requires the right for each thing that it changes.
    Action::new("UpdateSecret", Write, "metadata", secrets::update),
    Action::new("UpdateSecret", Write, "delete", secrets::update),
    Action::new("UpdateSecret", Write, "undelete", secrets::update),
];
