//! The fields and parameters of the engine's requests.

use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, integers, object, pairs, secret, text,
};

pub const DATA: &[Field] = &[
    object("data", "The secret's fields. A patch merges them in, and `null` removes one.").required(),
    object(
        "options",
        "With `cas`: write only if that is the current version; 0 for a new secret. With `from_version`: keep the form of that version for the clouds' clients. With `references`: readers get the value of each `${MOUNT/PATH#FIELD}`.",
    ),
    ignored("path version"),
];

pub const VERSION: &[Field] = &[integer("version", "The version. Default: the current one.")];

pub const RAW: &[Field] = &[boolean("raw", "Return references as they are written.")];

pub const SUBKEYS: &[Field] =
    &[integer("depth", "How many levels of nested objects to show. Default: all."), ignored("path")];

pub const SETTINGS: &[Field] = &[
    integer("max_versions", "Versions to keep, up to 10000. Default: 10, or what the mount says."),
    boolean("cas_required", "Each write of data needs `options.cas`."),
    boolean("metadata_cas_required", "Each change of metadata needs `metadata_cas`."),
    duration("delete_version_after", "New versions are deleted at this age. Default: never."),
];

pub const METADATA: &[Field] = &[
    pairs("custom_metadata", "Up to 64 labels. A write replaces them, and a patch merges them in."),
    integer("metadata_cas", "Change it only if this is the current version of the metadata."),
    ignored("path"),
];

pub const LIST: &[Field] =
    &[boolean("exclude_deleted", "Do not list secrets whose current version is deleted.")];

pub const VERSIONS: &[Field] = &[integers("versions", "The numbers of the versions.").required()];

pub const IMPORT: &[Field] = &[
    object("metadata", "The secret's metadata with its versions, as `metadata/` shows it.").required(),
    object("data", "Each version's fields, by its number. Other versions count as destroyed.").required(),
    object("options", "With `cas`: the current version of a secret that is replaced."),
];

pub const ROTATOR: &[Field] = &[
    choice("rotator", "webhook random database", "What replaces the secret. Default: `webhook`."),
    ignored("path"),
];

pub const WEBHOOK: &[Field] = &[
    text("url", "Where the steps of a rotation are sent. The first write of a webhook needs it."),
    text("ca_cert", "Authorities of that URL's TLS, in PEM. Default: the system's."),
    secret("secret_key", "Signs the requests: `whsec_` and base64. Default: a new key, which is returned."),
];

pub const NEW_VALUE: &[Field] = &[
    text(
        "field",
        "The field of the secret that gets a new value; for `random` also several, with commas. Default: `password`.",
    ),
    text("password_policy", "The password policy for that value."),
];

pub const FOLLOWING: &[Field] = &[
    text("mount", "For `database`: the path of the database mount."),
    text("static_role", "For `database`: the static role to follow."),
    text("username_field", "For `database`: the field that gets its username. Default: `username`."),
    text("password_field", "For `database`: the field that gets its password. Default: `password`."),
];

pub const ROTATOR_TYPE: &[Field] = &[choice(
    "type",
    "webhook function",
    "A function stores values itself, by AWS's API. A new one needs it.",
)];
