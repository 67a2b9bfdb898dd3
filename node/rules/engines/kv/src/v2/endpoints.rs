//! The endpoints of KV v2.

use conclave_access::policy::KV_FOLDERS;
use conclave_kernel::Operation::{Delete, List, Patch, Read, Scan, Write};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Error, Operation, Plan, Request};

use super::rotation::rotators;
use super::{config, data, import, metadata, patch, path_to_change, rotation, subkeys, versions};

const ROOT_WARNING: &str = "Non-listing operations on the root of a K/V v2 mount are not supported.";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "data/{path}",
        "Read, write, patch or delete a version of a secret.",
        &[
            on(Read, &data::read),
            with_payload(Write, &data::write),
            with_payload(Patch, &patch::patch),
            on(Delete, &|ctx, mount, request| {
                versions::delete_current(ctx, mount, &path_to_change(request)?)
            }),
        ],
    )
    .allow_unknown_fields()
    .parameters(&[data::VersionQuery::FIELDS, data::RawQuery::FIELDS])
    .returns_secret(),
    Endpoint::new(
        "metadata/{path}",
        "Read, change or delete the metadata of a secret and all its versions, or list secrets.",
        &[
            on(Read, &metadata::read),
            with_payload(Write, &metadata::write),
            with_payload(Patch, &metadata::patch),
            on(Delete, &metadata::delete),
            on(List, &metadata::list),
            on(Scan, &metadata::list),
        ],
    )
    .parameters(&[metadata::ListQuery::FIELDS, DELETION, PAGE]),
    Endpoint::new(
        "config",
        "Read or change the settings of the mount.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    Endpoint::new(
        "delete/{path}",
        "Delete versions of a secret. They can be undeleted.",
        &[with_payload(Write, &versions::delete)],
    )
    .allow_unknown_fields(),
    Endpoint::new(
        "undelete/{path}",
        "Undelete versions of a secret.",
        &[with_payload(Write, &versions::undelete)],
    )
    .allow_unknown_fields(),
    Endpoint::new(
        "destroy/{path}",
        "Permanently destroy versions of a secret.",
        &[with_payload(Write, &versions::destroy)],
    )
    .allow_unknown_fields(),
    // Needs sudo because an import replaces a secret with all its versions, whatever the rules for its data
    // say.
    Endpoint::new(
        "import/{path}",
        "Import a secret with its versions from another server.",
        &[with_payload(Write, &import::write)],
    )
    .allow_unknown_fields()
    .sudo(&[Write]),
    Endpoint::new(
        "subkeys/{path}",
        "Read the keys of a secret without their values.",
        &[on(Read, &subkeys::read)],
    )
    .parameters(&[data::VersionQuery::FIELDS, subkeys::SubkeysQuery::FIELDS]),
    Endpoint::new(
        "detailed-metadata/{path}",
        "List secrets with their metadata.",
        &[on(List, &metadata::list_detailed), on(Scan, &metadata::scan_detailed)],
    )
    .parameters(&[metadata::ListQuery::FIELDS, PAGE]),
    // Needs sudo because a rotation sends the secret's values to a URL.
    Endpoint::new(
        "rotation/{path}",
        "Have a secret replaced through a webhook or by random values, or follow a static role of a \
         database, or see how far that is.",
        &[
            on(Read, &rotation::read),
            with_payload(Write, &rotation::write),
            on(Delete, &rotation::delete),
            on(List, &rotation::list),
        ],
    )
    .allow_unknown_fields()
    .parameters(&[PAGE])
    .sudo(&[Write]),
    Endpoint::new("rotators", "List the registered rotators.", &[on(List, &rotators::list)])
        .parameters(&[PAGE]),
    // Needs sudo because the values of all secrets that name a rotator are sent to its URL.
    Endpoint::new(
        "rotators/{name}",
        "Register a webhook or a rotation function, which RotateSecret of AWS's API can name.",
        &[on(Read, &rotators::read), with_payload(Write, &rotators::write), on(Delete, &rotators::delete)],
    )
    .sudo(&[Write, Delete]),
    Endpoint::new(
        "rotate/{path}",
        "Begin the rotation of a secret now.",
        &[on(Write, &|ctx, mount, request| rotation::rotate(ctx, mount, &path_to_change(request)?))],
    ),
    Endpoint::new(
        "confirm-rotation/{path}",
        "Retire a secret's previous value: all consumers have the new one.",
        &[on(Write, &|ctx, mount, request| rotation::confirm(ctx, mount, &path_to_change(request)?))],
    ),
    Endpoint::new(
        "consumers/{path}",
        "Tell which version of a rotated secret a consumer has.",
        &[with_payload(Write, &rotation::report)],
    ),
    // A node relays such a request before it gets to the engine.
    Endpoint::new(
        "use/{path}",
        "Send a request to a provider with a guarded key of a secret, as 'conclave run' does.",
        &[on(Write, &|_, _, _| {
            Err::<Plan, _>(Error::invalid(
                "a guarded key is used by a program that 'conclave run' has started",
            ))
        })],
    ),
];

/// Returns a warning if a request names no folder of KV v2, like the requests of KV v1 clients, or names a
/// folder without a secret.
pub fn wrong_path_warning(request: &Request<'_>) -> Option<String> {
    let (folder, path) = request.path.split_once('/').unwrap_or((request.path, ""));
    let lists = matches!(request.operation, List | Scan);

    if folder == "config" {
        return (lists || !path.is_empty()).then(|| invalid_path_warning(request.operation));
    }
    if !KV_FOLDERS.contains(&folder) {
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
