//! The endpoints of KV v2.

use conclave_api::kv::{
    KvSettings, KvSettingsRequest, SecretMetadata, SecretMetadataRequest, SecretVersion, VersionedSecret,
    WriteSecretRequest,
};
use conclave_api::rotation::ConsumerReport;
use conclave_api::system::WebhookKey;
use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::legacy_on;
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Error, Operation, Request};
use conclave_proto::path::SecretPath;
use conclave_schema::list::{KeysWithInfo, Scanned};

use super::rotation::{FollowRequest, RotationRequest, RotationStatus, rotators};
use super::{config, data, import, metadata, patch, rotation, subkeys, versions};

/// The path segments that can come between a mount's path and a secret's path.
pub const VERSIONED_FOLDERS: [&str; 14] = [
    "data",
    "metadata",
    "delete",
    "undelete",
    "destroy",
    "subkeys",
    "detailed-metadata",
    "import",
    "rotation",
    "rotators",
    "rotate",
    "confirm-rotation",
    "consumers",
    "config",
];

const ROOT_WARNING: &str = "Non-listing operations on the root of a K/V v2 mount are not supported.";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "data/{path}",
        "Read, write, patch or delete a version of a secret.",
        &[
            legacy_on(Read, |ctx, mount, request| data::read(ctx, mount, &to_read(request)?, request))
                .returns::<VersionedSecret>(),
            legacy_on(Write, |ctx, mount, request| data::write(ctx, mount, &to_change(request)?, request))
                .returns::<SecretVersion>(),
            legacy_on(Patch, |ctx, mount, request| patch::patch(ctx, mount, &to_change(request)?, request))
                .returns::<SecretVersion>(),
            legacy_on(Delete, |ctx, mount, request| {
                versions::delete_current(ctx, mount, &to_change(request)?)
            }),
        ],
    )
    .unchecked_fields(&[WriteSecretRequest::FIELDS])
    .parameters(&[data::VersionQuery::FIELDS, data::RawQuery::FIELDS])
    .returns_secret(),
    Endpoint::new(
        "metadata/{path}",
        "Read, change or delete the metadata of a secret and all its versions, or list secrets.",
        &[
            legacy_on(Read, |ctx, mount, request| metadata::read(ctx, mount, &to_read(request)?, request))
                .returns::<SecretMetadata>(),
            legacy_on(Write, |ctx, mount, request| {
                metadata::write(ctx, mount, &to_change(request)?, request)
            }),
            legacy_on(Patch, |ctx, mount, request| {
                metadata::patch(ctx, mount, &to_change(request)?, request)
            }),
            legacy_on(Delete, |ctx, mount, request| {
                metadata::delete(ctx, mount, &to_change(request)?, request)
            }),
            legacy_on(List, |ctx, mount, request| {
                metadata::list(ctx, mount, request.param("path"), request, false)
            }),
            legacy_on(Scan, |ctx, mount, request| {
                metadata::list(ctx, mount, request.param("path"), request, false)
            }),
        ],
    )
    .fields(&[SecretMetadataRequest::FIELDS])
    .parameters(&[metadata::ListQuery::FIELDS, DELETION, PAGE]),
    Endpoint::new(
        "config",
        "Read or change the settings of the mount.",
        &[
            legacy_on(Read, |_, mount, request| Ok(config::read(mount, request.query).into()))
                .returns::<KvSettings>(),
            legacy_on(Write, |ctx, mount, request| config::write(ctx, mount, request.body)),
        ],
    )
    .fields(&[KvSettingsRequest::FIELDS]),
    Endpoint::new(
        "delete/{path}",
        "Delete versions of a secret. They can be undeleted.",
        &[legacy_on(Write, |ctx, mount, request| {
            versions::delete(ctx, mount, &to_change(request)?, request)
        })],
    )
    .unchecked_fields(&[versions::VersionsRequest::FIELDS]),
    Endpoint::new(
        "undelete/{path}",
        "Undelete versions of a secret.",
        &[legacy_on(Write, |ctx, mount, request| {
            versions::undelete(ctx, mount, &to_change(request)?, request)
        })],
    )
    .unchecked_fields(&[versions::VersionsRequest::FIELDS]),
    Endpoint::new(
        "destroy/{path}",
        "Permanently destroy versions of a secret.",
        &[legacy_on(Write, |ctx, mount, request| {
            versions::destroy(ctx, mount, &to_change(request)?, request)
        })],
    )
    .unchecked_fields(&[versions::VersionsRequest::FIELDS]),
    // Needs sudo because an import replaces a secret with all its versions, whatever the rules for its data
    // say.
    Endpoint::new(
        "import/{path}",
        "Import a secret with its versions from another server.",
        &[legacy_on(Write, |ctx, mount, request| import::write(ctx, mount, &to_change(request)?, request))],
    )
    .unchecked_fields(&[import::ImportRequest::FIELDS])
    .sudo(&[Write]),
    Endpoint::new(
        "subkeys/{path}",
        "Read the keys of a secret without their values.",
        &[legacy_on(Read, |ctx, mount, request| subkeys::read(ctx, mount, &to_read(request)?, request))
            .returns::<subkeys::Subkeys>()],
    )
    .parameters(&[data::VersionQuery::FIELDS, subkeys::SubkeysQuery::FIELDS]),
    Endpoint::new(
        "detailed-metadata/{path}",
        "List secrets with their metadata.",
        &[
            legacy_on(List, |ctx, mount, request| {
                metadata::list(ctx, mount, request.param("path"), request, true)
            })
            .returns::<KeysWithInfo<SecretMetadata>>(),
            legacy_on(Scan, |ctx, mount, request| {
                metadata::list(ctx, mount, request.param("path"), request, true)
            })
            .returns::<Scanned<KeysWithInfo<SecretMetadata>>>(),
        ],
    )
    .parameters(&[metadata::ListQuery::FIELDS, PAGE]),
    // Needs sudo because a rotation sends the secret's values to a URL.
    Endpoint::new(
        "rotation/{path}",
        "Have a secret replaced through a webhook or by random values, or follow a static role of a \
         database, or see how far that is.",
        &[
            legacy_on(Read, |ctx, mount, request| {
                rotation::read(ctx, request.engines, mount, &to_read(request)?)
            })
            .returns::<RotationStatus>(),
            legacy_on(Write, |ctx, mount, request| {
                rotation::write(ctx, mount, &to_change(request)?, request)
            })
            .returns::<WebhookKey>(),
            legacy_on(Delete, |ctx, mount, request| rotation::delete(ctx, mount, &to_change(request)?)),
            legacy_on(List, |ctx, mount, request| rotation::list(ctx, mount, request.param("path"), request)),
        ],
    )
    .unchecked_fields(&[RotationRequest::FIELDS, FollowRequest::FIELDS])
    .parameters(&[PAGE])
    .sudo(&[Write]),
    Endpoint::new(
        "rotators",
        "List the registered rotators.",
        &[legacy_on(List, |ctx, mount, request| rotators::list(ctx, mount, request))],
    )
    .parameters(&[PAGE]),
    // Needs sudo because the values of all secrets that name a rotator are sent to its URL.
    Endpoint::new(
        "rotators/{name}",
        "Register a webhook or a rotation function, which RotateSecret of AWS's API can name.",
        &[
            legacy_on(Read, |ctx, mount, request| rotators::read(ctx, mount, request.param("name")))
                .returns::<rotators::RotatorResponse>(),
            legacy_on(Write, |ctx, mount, request| {
                rotators::write(ctx, mount, request.param("name"), request)
            })
            .returns::<WebhookKey>(),
            legacy_on(Delete, |ctx, mount, request| rotators::delete(ctx, mount, request.param("name"))),
        ],
    )
    .fields(&[rotators::RotatorRequest::FIELDS])
    .sudo(&[Write, Delete]),
    Endpoint::new(
        "rotate/{path}",
        "Begin the rotation of a secret now.",
        &[legacy_on(Write, |ctx, mount, request| rotation::rotate(ctx, mount, &to_change(request)?))],
    )
    .no_fields(),
    Endpoint::new(
        "confirm-rotation/{path}",
        "Retire a secret's previous value: all consumers have the new one.",
        &[legacy_on(Write, |ctx, mount, request| rotation::confirm(ctx, mount, &to_change(request)?))],
    )
    .no_fields(),
    Endpoint::new(
        "consumers/{path}",
        "Tell which version of a rotated secret a consumer has.",
        &[legacy_on(Write, |ctx, mount, request| {
            rotation::report(ctx, mount, &to_change(request)?, request)
        })],
    )
    .fields(&[ConsumerReport::FIELDS]),
];

fn to_read(request: &Request<'_>) -> Result<SecretPath, Error> {
    crate::path_to_read(request.param("path"))
}

fn to_change(request: &Request<'_>) -> Result<SecretPath, Error> {
    crate::path_to_change(request.param("path"))
}

/// Returns a warning if a request names no folder of KV v2, like the requests of KV v1 clients, or names a
/// folder without a secret.
pub fn misdirected(request: &Request<'_>) -> Option<String> {
    let (folder, path) = request.path.split_once('/').unwrap_or((request.path, ""));
    let lists = matches!(request.operation, List | Scan);
    if folder == "config" {
        return (lists || !path.is_empty()).then(|| invalid_path_warning(request.operation));
    }
    if !VERSIONED_FOLDERS.contains(&folder) {
        return Some(invalid_path_warning(request.operation));
    }
    // Vault's router distinguishes the bare folder (no such path) from the folder with a slash (nothing
    // found).
    (request.path == folder && !lists).then(|| ROOT_WARNING.to_owned())
}

fn invalid_path_warning(operation: Operation) -> String {
    let verb = match operation {
        Operation::Read => "get",
        Operation::Write => "put",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::List => "list",
        Operation::Scan => "scan",
    };
    format!(
        "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API \
         endpoints to use. If using the Conclave CLI, use 'conclave kv {verb}' for this operation."
    )
}
