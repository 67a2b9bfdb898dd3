//! The endpoints of `transit`. The endpoints that use a key come first, because the table is searched for
//! every request.

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::{Field, PAGE, choice, text};
use conclave_kernel::detailed_list::DetailedQuery;
use conclave_kernel::{Context, Error, Mount, Reply, Request};
use conclave_keys::tools::{self, HashRequest, HashResponse, RandomRequest, RandomResponse};
use conclave_schema::{Choice as _, Payload};

use crate::encryption::{DataKeyForm, KeyContext};
use crate::export::KeyPart;
use crate::{backup, certificate, config, encryption, export, import, manage, signing};

const FORM_IN_PATH: &[Field] =
    &[choice("form", DataKeyForm::NAMES, "Whether the data key is also returned in clear.")];
const HASH_IN_PATH: &[Field] = &[text("hash", "The hash, such as `sha2-512`.")];
const RANDOM_IN_PATH: &[Field] =
    &[text("path", "A number of bytes, `platform`, `seal` or `all`, or `SOURCE/BYTES`.")];
const VERSION_IN_PATH: &[Field] = &[text("version", "A version of the key, or `latest`.")];
const KIND_IN_PATH: &[Field] = &[choice("kind", KeyPart::NAMES, "What to export.")];
const DESTINATION_IN_PATH: &[Field] =
    &[text("destination", "The RSA key in this mount that wraps the other.")];

pub const ENDPOINTS: &[Endpoint] = &[
    // Despite `only_reads`, an encryption writes if it has to create the key.
    Endpoint::new("encrypt/{name}", "Encrypt data.", &[with_payload(Write, &encryption::encrypt)])
        .only_reads(),
    Endpoint::new("decrypt/{name}", "Decrypt data.", &[with_payload(Write, &encryption::decrypt)])
        .only_reads(),
    Endpoint::new("sign/{name}", "Sign data.", &[with_payload(Write, &signing::sign)]).only_reads(),
    Endpoint::new(
        "sign/{name}/{hash}",
        "Sign data with the given hash algorithm.",
        &[with_payload(Write, &signing::sign)],
    )
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "verify/{name}",
        "Verify a signature or an HMAC.",
        &[with_payload(Write, &signing::verify)],
    )
    .only_reads(),
    Endpoint::new(
        "verify/{name}/{hash}",
        "Verify a signature or an HMAC with the given hash algorithm.",
        &[with_payload(Write, &signing::verify)],
    )
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new("hmac/{name}", "Generate an HMAC.", &[with_payload(Write, &signing::hmac)]).only_reads(),
    Endpoint::new(
        "hmac/{name}/{hash}",
        "Generate an HMAC with the given hash algorithm.",
        &[with_payload(Write, &signing::hmac)],
    )
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "rewrap/{name}",
        "Re-encrypt a ciphertext with the latest version of the key.",
        &[with_payload(Write, &encryption::rewrap)],
    )
    .only_reads(),
    Endpoint::new(
        "datakey/{form}/{name}",
        "Generate a data key, encrypted with the named key.",
        &[with_payload(Write, &encryption::data_key)],
    )
    .parameters(&[FORM_IN_PATH])
    .only_reads(),
    Endpoint::new("hash", "Hash data.", &[with_payload(Write, &hash)]).only_reads(),
    Endpoint::new("hash/{hash}", "Hash data with the given algorithm.", &[with_payload(Write, &hash)])
        .parameters(&[HASH_IN_PATH])
        .only_reads(),
    Endpoint::new("random", "Generate random bytes.", &[with_payload(Write, &random)]).only_reads(),
    Endpoint::new(
        "random/{path}",
        "Generate the given number of random bytes, or random bytes from the given source.",
        &[with_payload(Write, &random)],
    )
    .parameters(&[RANDOM_IN_PATH])
    .only_reads(),
    Endpoint::new("keys", "List keys.", &[on(List, &manage::list)])
        .parameters(&[PAGE, DetailedQuery::FIELDS]),
    Endpoint::new(
        "keys/{name}",
        "Create, read or delete a key.",
        &[on(Read, &manage::read), with_payload(Write, &manage::create), on(Delete, &manage::delete)],
    )
    .parameters(&[KeyContext::FIELDS]),
    Endpoint::new("keys/{name}/config", "Configure a key.", &[with_payload(Write, &manage::configure)]),
    Endpoint::new(
        "keys/{name}/rotate",
        "Rotate a key: add a new version, which is used from now on.",
        &[on(Write, &manage::rotate)],
    ),
    Endpoint::new(
        "keys/{name}/trim",
        "Move old versions of a key to the trash.",
        &[with_payload(Write, &manage::trim)],
    ),
    Endpoint::new("keys/{name}/import", "Import a wrapped key.", &[with_payload(Write, &import::import)]),
    Endpoint::new(
        "keys/{name}/import_version",
        "Import another version of an imported key.",
        &[with_payload(Write, &import::import_version)],
    ),
    Endpoint::new(
        "keys/{name}/soft-delete",
        "Soft-delete a key. It can be restored.",
        &[on(Delete, &manage::soft_delete)],
    ),
    Endpoint::new(
        "keys/{name}/soft-delete-restore",
        "Restore a soft-deleted key.",
        &[on(Write, &manage::undo_soft_delete)],
    ),
    Endpoint::new(
        "keys/{name}/csr",
        "Create a certificate signing request (CSR) for a key.",
        &[with_payload(Write, &certificate::create_csr)],
    )
    .only_reads(),
    Endpoint::new(
        "keys/{name}/set-certificate",
        "Store the certificate chain of a key.",
        &[with_payload(Write, &certificate::set_chain)],
    ),
    Endpoint::new(
        "wrapping_key",
        "Read the public key that wraps keys for import.",
        &[on(Read, &import::read_wrapping_key)],
    ),
    Endpoint::new(
        "config/keys",
        "Read or change the settings of all keys.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    Endpoint::new(
        "cache-config",
        "Read or store Vault's size of the key cache. It has no effect.",
        &[on(Read, &config::read_cache), with_payload(Write, &config::write_cache)],
    ),
    Endpoint::new("export/{kind}/{name}", "Export all versions of a key.", &[on(Read, &export::export)])
        .parameters(&[KIND_IN_PATH, export::ExportQuery::FIELDS])
        .returns_secret(),
    Endpoint::new(
        "export/{kind}/{name}/{version}",
        "Export one version of a key.",
        &[on(Read, &export::export)],
    )
    .parameters(&[KIND_IN_PATH, export::ExportQuery::FIELDS, VERSION_IN_PATH])
    .returns_secret(),
    Endpoint::new(
        "byok-export/{destination}/{name}",
        "Export a key, wrapped by another key.",
        &[on(Read, &export::export_wrapped)],
    )
    .parameters(&[DESTINATION_IN_PATH, export::WrappedExportQuery::FIELDS]),
    Endpoint::new(
        "byok-export/{destination}/{name}/{version}",
        "Export one version of a key, wrapped by another key.",
        &[on(Read, &export::export_wrapped)],
    )
    .parameters(&[DESTINATION_IN_PATH, export::WrappedExportQuery::FIELDS, VERSION_IN_PATH]),
    Endpoint::new("backup/{name}", "Back up a key with all of its versions.", &[on(Read, &backup::backup)])
        .parameters(&[backup::BackupQuery::FIELDS]),
    Endpoint::new("restore", "Restore a key from a backup.", &[with_payload(Write, &backup::restore)]),
    Endpoint::new(
        "restore/{name}",
        "Restore a key from a backup under another name.",
        &[with_payload(Write, &backup::restore)],
    ),
    Endpoint::new(
        "derive-key/{name}",
        "Derive a shared key with a peer (ECDH).",
        &[with_payload(Write, &import::derive_key)],
    )
    .allow_unknown_fields(),
];

fn hash(
    _: &mut Context<'_>,
    _: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, HashRequest>,
) -> Result<Reply<HashResponse>, Error> {
    if !payload.json().contains_key("input") {
        return Err(Error::invalid("input missing"));
    }
    tools::hash(request.param("hash"), &payload.parse()?)
}

fn random(
    ctx: &mut Context<'_>,
    _: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RandomRequest>,
) -> Result<Reply<RandomResponse>, Error> {
    tools::random(ctx, request.param("path"), &payload.parse()?)
}
