//! The endpoints of `transit`. The endpoints that use a key come first, because the table is searched for
//! every request.

use conclave_api::transit::TransitWrappingKey;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::Endpoint;
use conclave_kernel::backend::endpoint::legacy_on;
use conclave_kernel::backend::schema::{Field, Groups, PAGE, choice, text};
use conclave_kernel::{Context, Error, Mount, Plan, Request};
use conclave_keys::tools::{self, HashRequest, HashResponse, RandomRequest, RandomResponse, ToolRequest};

use crate::batch::{Answer, Batch, PartialFailure};
use crate::encryption::{KeyContext, KeyVersion};
use crate::signing::{HashOptions, Message, Proof, SchemeOptions};
use crate::{backup, certificate, config, encryption, export, import, manage, signing};

const SIGN: Groups =
    &[Message::FIELDS, HashOptions::FIELDS, KeyContext::FIELDS, SchemeOptions::FIELDS, KeyVersion::FIELDS];
const VERIFY: Groups =
    &[Proof::FIELDS, Message::FIELDS, HashOptions::FIELDS, KeyContext::FIELDS, SchemeOptions::FIELDS];
const HMAC: Groups = &[Message::FIELDS, HashOptions::FIELDS, KeyVersion::FIELDS];

const FORM_IN_PATH: &[Field] =
    &[choice("form", "plaintext wrapped", "Whether the data key is also returned in clear.")];
const HASH_IN_PATH: &[Field] = &[text("hash", "The hash, such as `sha2-512`.")];
const RANDOM_IN_PATH: &[Field] =
    &[text("path", "A number of bytes, `platform`, `seal` or `all`, or `SOURCE/BYTES`.")];
const VERSION_IN_PATH: &[Field] = &[text("version", "A version of the key, or `latest`.")];
const KIND_IN_PATH: &[Field] =
    &[choice("kind", "encryption-key signing-key hmac-key public-key certificate-chain", "What to export.")];
const DESTINATION_IN_PATH: &[Field] =
    &[text("destination", "The RSA key in this mount that wraps the other.")];

pub const ENDPOINTS: &[Endpoint] = &[
    // An encryption creates the key if there is none, and is then a real write.
    Endpoint::new(
        "encrypt/{name}",
        "Encrypt data.",
        &[legacy_on(Write, |ctx, mount, request| {
            encryption::encrypt(ctx, mount, request.param("name"), request.body)
        })
        .returns::<Answer<encryption::Encrypted>>()],
    )
    .fields(&[
        encryption::Plaintext::FIELDS,
        encryption::Upsert::FIELDS,
        encryption::EncryptionOptions::FIELDS,
        Batch::FIELDS,
        PartialFailure::FIELDS,
    ])
    .only_reads(),
    Endpoint::new(
        "decrypt/{name}",
        "Decrypt data.",
        &[legacy_on(Write, |ctx, mount, request| {
            encryption::decrypt(ctx, mount, request.param("name"), request.body)
        })
        .returns::<Answer<encryption::Decrypted>>()],
    )
    .fields(&[encryption::DecryptRequest::FIELDS, Batch::FIELDS, PartialFailure::FIELDS])
    .only_reads(),
    Endpoint::new(
        "sign/{name}",
        "Sign data.",
        &[legacy_on(Write, sign).returns::<Answer<signing::Signed>>()],
    )
    .fields(SIGN)
    .only_reads(),
    Endpoint::new(
        "sign/{name}/{hash}",
        "Sign data with the given hash algorithm.",
        &[legacy_on(Write, sign).returns::<Answer<signing::Signed>>()],
    )
    .fields(SIGN)
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "verify/{name}",
        "Verify a signature or an HMAC.",
        &[legacy_on(Write, verify).returns::<Answer<signing::Verified>>()],
    )
    .fields(VERIFY)
    .only_reads(),
    Endpoint::new(
        "verify/{name}/{hash}",
        "Verify a signature or an HMAC with the given hash algorithm.",
        &[legacy_on(Write, verify).returns::<Answer<signing::Verified>>()],
    )
    .fields(VERIFY)
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "hmac/{name}",
        "Generate an HMAC.",
        &[legacy_on(Write, hmac).returns::<Answer<signing::Authenticated>>()],
    )
    .fields(HMAC)
    .only_reads(),
    Endpoint::new(
        "hmac/{name}/{hash}",
        "Generate an HMAC with the given hash algorithm.",
        &[legacy_on(Write, hmac).returns::<Answer<signing::Authenticated>>()],
    )
    .fields(HMAC)
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "rewrap/{name}",
        "Re-encrypt a ciphertext with the latest version of the key.",
        &[legacy_on(Write, |ctx, mount, request| {
            encryption::rewrap(ctx, mount, request.param("name"), request.body)
        })
        .returns::<Answer<encryption::Encrypted>>()],
    )
    .fields(&[encryption::RewrapRequest::FIELDS, Batch::FIELDS])
    .only_reads(),
    Endpoint::new(
        "datakey/{form}/{name}",
        "Generate a data key, encrypted with the named key.",
        &[legacy_on(Write, |ctx, mount, request| {
            encryption::data_key(ctx, mount, request.param("form"), request.param("name"), request.body)
        })
        .returns::<encryption::DataKey>()],
    )
    .fields(&[encryption::DataKeyRequest::FIELDS])
    .parameters(&[FORM_IN_PATH])
    .only_reads(),
    Endpoint::new("hash", "Hash data.", &[legacy_on(Write, hash).returns::<HashResponse>()])
        .fields(&[HashRequest::FIELDS])
        .only_reads(),
    Endpoint::new(
        "hash/{hash}",
        "Hash data with the given algorithm.",
        &[legacy_on(Write, hash).returns::<HashResponse>()],
    )
    .fields(&[HashRequest::FIELDS])
    .parameters(&[HASH_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "random",
        "Generate random bytes.",
        &[legacy_on(Write, random).returns::<RandomResponse>()],
    )
    .fields(&[RandomRequest::FIELDS])
    .only_reads(),
    Endpoint::new(
        "random/{path}",
        "Generate the given number of random bytes, or random bytes from the given source.",
        &[legacy_on(Write, random).returns::<RandomResponse>()],
    )
    .fields(&[RandomRequest::FIELDS])
    .parameters(&[RANDOM_IN_PATH])
    .only_reads(),
    Endpoint::new(
        "keys",
        "List keys.",
        &[legacy_on(List, |ctx, mount, request| manage::list(ctx, mount, request.query))],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "keys/{name}",
        "Create, read or delete a key.",
        &[
            legacy_on(Read, |ctx, mount, request| {
                manage::read(ctx, mount, request.param("name"), request.query)
            })
            .returns::<manage::KeyResponse>(),
            legacy_on(Write, |ctx, mount, request| {
                manage::create(ctx, mount, request.param("name"), request.body)
            })
            .returns::<manage::KeyResponse>(),
            legacy_on(Delete, |ctx, mount, request| manage::delete(ctx, mount, request.param("name"))),
        ],
    )
    .fields(&[manage::NewKey::FIELDS, manage::Generation::FIELDS, manage::KeySettings::FIELDS])
    .parameters(&[KeyContext::FIELDS]),
    Endpoint::new(
        "keys/{name}/config",
        "Configure a key.",
        &[legacy_on(Write, |ctx, mount, request| {
            manage::configure(ctx, mount, request.param("name"), request.body)
        })
        .returns::<manage::KeyResponse>()],
    )
    .fields(&[manage::ConfigRequest::FIELDS, manage::KeySettings::FIELDS]),
    Endpoint::new(
        "keys/{name}/rotate",
        "Rotate a key: add a new version, which is used from now on.",
        &[legacy_on(Write, |ctx, mount, request| manage::rotate(ctx, mount, request.param("name")))
            .returns::<manage::KeyResponse>()],
    )
    .no_fields(),
    Endpoint::new(
        "keys/{name}/trim",
        "Permanently delete old versions of a key.",
        &[legacy_on(Write, |ctx, mount, request| {
            manage::trim(ctx, mount, request.param("name"), request.body)
        })
        .returns::<manage::KeyResponse>()],
    )
    .fields(&[manage::TrimRequest::FIELDS]),
    Endpoint::new(
        "keys/{name}/import",
        "Import a wrapped key.",
        &[legacy_on(Write, |ctx, mount, request| {
            import::import(ctx, mount, request.param("name"), request.body)
        })],
    )
    .fields(&[
        import::KeyMaterial::FIELDS,
        manage::NewKey::FIELDS,
        import::ImportRequest::FIELDS,
        manage::KeySettings::FIELDS,
    ]),
    Endpoint::new(
        "keys/{name}/import_version",
        "Import another version of an imported key.",
        &[legacy_on(Write, |ctx, mount, request| {
            import::import_version(ctx, mount, request.param("name"), request.body)
        })],
    )
    .fields(&[import::KeyMaterial::FIELDS, import::ImportVersionRequest::FIELDS]),
    Endpoint::new(
        "keys/{name}/soft-delete",
        "Soft-delete a key. It can be restored.",
        &[legacy_on(Delete, |ctx, mount, request| {
            manage::set_soft_deleted(ctx, mount, request.param("name"), true)
        })
        .returns::<manage::KeyResponse>()],
    ),
    Endpoint::new(
        "keys/{name}/soft-delete-restore",
        "Restore a soft-deleted key.",
        &[legacy_on(Write, |ctx, mount, request| {
            manage::set_soft_deleted(ctx, mount, request.param("name"), false)
        })
        .returns::<manage::KeyResponse>()],
    )
    .no_fields(),
    Endpoint::new(
        "keys/{name}/csr",
        "Create a certificate signing request (CSR) for a key.",
        &[legacy_on(Write, |ctx, mount, request| {
            certificate::request(ctx, mount, request.param("name"), request.body)
        })
        .returns::<certificate::CsrResponse>()],
    )
    .fields(&[certificate::CsrRequest::FIELDS, certificate::CertifiedVersion::FIELDS])
    .only_reads(),
    Endpoint::new(
        "keys/{name}/set-certificate",
        "Store the certificate chain of a key.",
        &[legacy_on(Write, |ctx, mount, request| {
            certificate::set(ctx, mount, request.param("name"), request.body)
        })
        .returns::<certificate::ChainResponse>()],
    )
    .fields(&[certificate::ChainRequest::FIELDS, certificate::CertifiedVersion::FIELDS]),
    Endpoint::new(
        "wrapping_key",
        "Read the public key that wraps keys for import.",
        &[legacy_on(Read, |ctx, mount, _| import::read_wrapping_key(ctx, mount))
            .returns::<TransitWrappingKey>()],
    ),
    Endpoint::new(
        "config/keys",
        "Read or change the settings of all keys.",
        &[
            legacy_on(Read, |ctx, mount, _| config::read(ctx, mount)).returns::<config::Config>(),
            legacy_on(Write, |ctx, mount, request| config::write(ctx, mount, request.body))
                .returns::<config::Config>(),
        ],
    )
    .fields(&[config::Config::FIELDS]),
    Endpoint::new(
        "cache-config",
        "Read or store Vault's size of the key cache. It has no effect.",
        &[
            legacy_on(Read, |ctx, mount, _| config::read_cache(ctx, mount)).returns::<config::Cache>(),
            legacy_on(Write, |ctx, mount, request| config::write_cache(ctx, mount, request.body))
                .returns::<config::Cache>(),
        ],
    )
    .fields(&[config::Cache::FIELDS]),
    Endpoint::new(
        "export/{kind}/{name}",
        "Export all versions of a key.",
        &[legacy_on(Read, export_plain).returns::<export::ExportedKey>()],
    )
    .parameters(&[KIND_IN_PATH, export::ExportQuery::FIELDS])
    .returns_secret(),
    Endpoint::new(
        "export/{kind}/{name}/{version}",
        "Export one version of a key.",
        &[legacy_on(Read, export_plain).returns::<export::ExportedKey>()],
    )
    .parameters(&[KIND_IN_PATH, export::ExportQuery::FIELDS, VERSION_IN_PATH])
    .returns_secret(),
    Endpoint::new(
        "byok-export/{destination}/{name}",
        "Export a key, wrapped by another key.",
        &[legacy_on(Read, export_wrapped).returns::<export::ExportedKey>()],
    )
    .parameters(&[DESTINATION_IN_PATH, export::WrappedExportQuery::FIELDS]),
    Endpoint::new(
        "byok-export/{destination}/{name}/{version}",
        "Export one version of a key, wrapped by another key.",
        &[legacy_on(Read, export_wrapped).returns::<export::ExportedKey>()],
    )
    .parameters(&[DESTINATION_IN_PATH, export::WrappedExportQuery::FIELDS, VERSION_IN_PATH]),
    Endpoint::new(
        "backup/{name}",
        "Back up a key with all of its versions.",
        &[legacy_on(Read, |ctx, mount, request| {
            backup::backup(ctx, mount, request.param("name"), request.query)
        })
        .returns::<backup::Backup>()],
    )
    .parameters(&[backup::BackupQuery::FIELDS]),
    Endpoint::new(
        "restore",
        "Restore a key from a backup.",
        &[legacy_on(Write, |ctx, mount, request| backup::restore(ctx, mount, "", request.body))],
    )
    .fields(&[backup::RestoreRequest::FIELDS]),
    Endpoint::new(
        "restore/{name}",
        "Restore a key from a backup under another name.",
        &[legacy_on(Write, |ctx, mount, request| {
            backup::restore(ctx, mount, request.param("name"), request.body)
        })],
    )
    .fields(&[backup::RestoreRequest::FIELDS]),
    Endpoint::new(
        "derive-key/{name}",
        "Derive a shared key with a peer (ECDH).",
        &[legacy_on(Write, |ctx, mount, request| {
            import::derive_key(ctx, mount, request.param("name"), request.body)
        })],
    )
    .unchecked_fields(&[import::DerivationRequest::FIELDS]),
];

fn sign(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    signing::sign(ctx, mount, (request.param("name"), request.param("hash")), request.body)
}

fn verify(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    signing::verify(ctx, mount, (request.param("name"), request.param("hash")), request.body)
}

fn hmac(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    signing::hmac(ctx, mount, (request.param("name"), request.param("hash")), request.body)
}

fn hash(ctx: &mut Context<'_>, _: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    if !request.body.contains_key("input") {
        return Err(Error::invalid("input missing"));
    }
    tools::handle(ctx, ToolRequest::Hash, request.param("hash"), request.body)
}

fn random(ctx: &mut Context<'_>, _: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    tools::handle(ctx, ToolRequest::Random, request.param("path"), request.body)
}

fn export_plain(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    export::export(
        ctx,
        mount,
        (request.param("kind"), request.param("name"), request.param("version")),
        request.query,
    )
}

fn export_wrapped(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    export::export_wrapped(
        ctx,
        mount,
        (request.param("destination"), request.param("name"), request.param("version")),
        request.query,
    )
}
