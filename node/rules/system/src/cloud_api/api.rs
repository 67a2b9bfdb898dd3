//! `sys/config/cloud-apis` and `sys/access-keys`.

use conclave_access::token::Identified;
use conclave_kernel::{Context, Error, MountTable, Plan};
use serde_json::{Map, Value};

use super::{access_key, settings};

/// The first storage format whose releases know these records.
pub const SINCE_FORMAT: u32 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CloudApiRequest {
    ReadSettings,
    WriteSettings,
    CreateKey,
    ListKeys,
    ReadKey,
    RevokeKey,
}

/// The caller and their token, which must never be logged.
pub type Caller<'a> = (&'a Identified, &'a str);

/// Plans a request about the settings or the access keys. `id` is the ID of the access key in the path.
pub fn handle(
    ctx: &mut Context<'_>,
    request: CloudApiRequest,
    caller: Caller<'_>,
    mounts: &MountTable,
    id: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    match request {
        CloudApiRequest::ReadSettings => settings::read(ctx),
        CloudApiRequest::WriteSettings => settings::write(ctx, mounts, body),
        CloudApiRequest::CreateKey => access_key::create(ctx, caller.0, caller.1, mounts, body),
        CloudApiRequest::ListKeys => access_key::list(ctx),
        CloudApiRequest::ReadKey => access_key::read(ctx, id),
        CloudApiRequest::RevokeKey => access_key::revoke(ctx, id),
    }
}
