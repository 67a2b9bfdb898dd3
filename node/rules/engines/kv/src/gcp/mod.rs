//! Google Secret Manager: `projects/MOUNT/secrets/NAME` is the secret `NAME` of a KV v2 mount.
//!
//! [`wire`] translates a REST or gRPC request into a request to the mount. The handlers respond in the JSON
//! of REST, which [`wire`] converts to protobuf for gRPC.

mod filter;
mod messages;
mod names;
mod proto_json;
mod secrets;
mod status;
#[cfg(test)]
mod tests;
mod versions;
pub mod wire;

use conclave_kernel::Operation::{Delete, List, Read, Write};

pub use self::status::Code;
pub use self::versions::try_filter;
use crate::cloud::Action;

pub const ACTIONS: &[Action] = &[
    Action::new("AccessSecretVersion", Read, "data", versions::access),
    Action::new("AddSecretVersion", Write, "data", versions::add),
    Action::new("CreateSecret", Write, "metadata", secrets::create),
    Action::new("DeleteSecret", Delete, "metadata", secrets::delete),
    Action::new("DestroySecretVersion", Write, "destroy", versions::destroy),
    Action::new("DisableSecretVersion", Write, "delete", versions::disable),
    Action::new("EnableSecretVersion", Write, "undelete", versions::enable),
    Action::new("GetSecret", Read, "metadata", secrets::get),
    Action::new("GetSecretVersion", Read, "metadata", versions::get),
    Action::new("ListSecretVersions", Read, "metadata", versions::list),
    Action::new("ListSecrets", List, "metadata", secrets::list),
    Action::new("UpdateSecret", Write, "metadata", secrets::update),
];
