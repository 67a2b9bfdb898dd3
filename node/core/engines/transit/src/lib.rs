//! `transit`: encryption as a service. Keys never leave the cluster unless they are exportable; data is never
//! stored.
//!
//! ```text
//! EngineRecord [mount, "keys", name]   a key with all of its versions                       (key.rs)
//!              [mount, "due", name]    when it is rotated; [mount, "next"]: the earliest    (schedule.rs)
//!              [mount, "config"]       the settings of all keys                             (config.rs)
//!              [mount, "cache"]        the size that `cache-config` was given               (config.rs)
//! ```
//!
//! Operations that only use a key change nothing, and every node answers them from its own state.
//! Ciphertexts, signatures and backups have the formats of OpenBao and Vault, so that keys can be
//! moved either way.

mod backup;
mod batch;
mod certificate;
mod config;
mod encryption;
mod export;
mod import;
mod key;
mod manage;
mod schedule;
mod signing;
mod text;

use conclave_proto::log::Txn;
use conclave_kernel::backend::{Engine, Endpoint, Request};
use conclave_kernel::mount::{Mount, MountTable};
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, PlanOutcome};
use conclave_keys::tools::{self, ToolRequest};

pub struct Transit;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(&[List], "keys", "List keys."),
    Endpoint::new(&[Read, Write, Delete], "keys/{name}", "Create, read or delete a key."),
    Endpoint::new(&[Write], "keys/{name}/config", "Configure a key."),
    Endpoint::new(
        &[Write],
        "keys/{name}/rotate",
        "Rotate a key: add a new version, which is used from now on.",
    ),
    Endpoint::new(&[Write], "keys/{name}/trim", "Permanently delete old versions of a key."),
    Endpoint::new(&[Write], "keys/{name}/import", "Import a wrapped key."),
    Endpoint::new(&[Write], "keys/{name}/import_version", "Import another version of an imported key."),
    Endpoint::new(&[Delete], "keys/{name}/soft-delete", "Soft-delete a key. It can be restored."),
    Endpoint::new(&[Write], "keys/{name}/soft-delete-restore", "Restore a soft-deleted key."),
    Endpoint::computes("keys/{name}/csr", "Create a certificate signing request (CSR) for a key."),
    Endpoint::new(&[Write], "keys/{name}/set-certificate", "Store the certificate chain of a key."),
    Endpoint::new(&[Read], "wrapping_key", "Read the public key that wraps keys for import."),
    Endpoint::new(&[Read, Write], "config/keys", "Read or change the settings of all keys."),
    Endpoint::new(
        &[Read, Write],
        "cache-config",
        "Read or store Vault's size of the key cache. It has no effect.",
    ),
    // An encryption creates the key if there is none, and is then a real write.
    Endpoint::computes("encrypt/{name}", "Encrypt data."),
    Endpoint::computes("decrypt/{name}", "Decrypt data."),
    Endpoint::computes("rewrap/{name}", "Re-encrypt a ciphertext with the latest version of the key."),
    Endpoint::computes("datakey/{form}/{name}", "Generate a data key, encrypted with the named key."),
    Endpoint::computes("sign/{name}", "Sign data."),
    Endpoint::computes("sign/{name}/{hash}", "Sign data with the given hash algorithm."),
    Endpoint::computes("verify/{name}", "Verify a signature or an HMAC."),
    Endpoint::computes(
        "verify/{name}/{hash}",
        "Verify a signature or an HMAC with the given hash algorithm.",
    ),
    Endpoint::computes("hmac/{name}", "Generate an HMAC."),
    Endpoint::computes("hmac/{name}/{hash}", "Generate an HMAC with the given hash algorithm."),
    Endpoint::computes("hash", "Hash data."),
    Endpoint::computes("hash/{hash}", "Hash data with the given algorithm."),
    Endpoint::computes("random", "Generate random bytes."),
    Endpoint::computes(
        "random/{path}",
        "Generate the given number of random bytes, or random bytes from the given source.",
    ),
    Endpoint::new(&[Read], "export/{kind}/{name}", "Export all versions of a key."),
    Endpoint::new(&[Read], "export/{kind}/{name}/{version}", "Export one version of a key."),
    Endpoint::new(&[Read], "byok-export/{destination}/{name}", "Export a key, wrapped by another key."),
    Endpoint::new(
        &[Read],
        "byok-export/{destination}/{name}/{version}",
        "Export one version of a key, wrapped by another key.",
    ),
    Endpoint::new(&[Read], "backup/{name}", "Back up a key with all of its versions."),
    Endpoint::new(&[Write], "restore", "Restore a key from a backup."),
    Endpoint::new(&[Write], "restore/{name}", "Restore a key from a backup under another name."),
    Endpoint::new(&[Write], "derive-key/{name}", "Derive a shared key with a peer (ECDH)."),
];

impl Engine for Transit {
    fn name(&self) -> &'static str {
        "transit"
    }

    fn hands_out(&self, path: &str) -> bool {
        path.starts_with("export/")
    }

    fn types(&self) -> &'static [&'static str] {
        &["transit"]
    }

    fn since_format(&self) -> u32 {
        5
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    /// As in OpenBao: only for encryptions, policies distinguish creating a key from using it.
    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        let Some(name) = path.strip_prefix("encrypt/") else { return Ok(false) };
        Ok(ctx.view.stamp(&key::record_key(ctx.barrier, mount, name))?.is_none())
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let path = request.path.trim_end_matches('/');
        let (area, rest) = path.split_once('/').unwrap_or((path, ""));
        match (area, request.operation) {
            ("keys", _) => keys(ctx, mount, rest, request),
            (_, Write) => compute(ctx, mount, area, rest, request),
            (_, Read) => read(ctx, mount, area, rest, request),
            ("config", _) if rest == "keys" => Err(Error::Unsupported),
            _ if ENDPOINTS.iter().any(|endpoint| endpoint.pattern.split('/').next() == Some(area)) => {
                Err(Error::Unsupported)
            }
            _ => Err(Error::NotFound),
        }
        .map(Into::into)
    }

    /// Rotates keys that are due.
    fn next_piece(
        &self,
        ctx: &mut Context<'_>,
        _table: &MountTable,
        mount: &Mount,
    ) -> Result<Option<Txn>, Error> {
        schedule::next_piece(ctx, mount)
    }
}

/// `keys`, and what lies below.
fn keys(ctx: &mut Context<'_>, mount: &Mount, rest: &str, request: &Request<'_>) -> Result<Plan, Error> {
    let (name, action) = rest.split_once('/').unwrap_or((rest, ""));
    let body = request.body;
    match (name, action, request.operation) {
        ("", _, List) => manage::list(ctx, mount, request.query),
        ("", ..) => Err(Error::Unsupported),
        (_, "", Read) => manage::read(ctx, mount, name, request.query),
        (_, "", Write) => manage::create(ctx, mount, name, body),
        (_, "", Delete) => manage::delete(ctx, mount, name),
        (_, "config", Write) => manage::configure(ctx, mount, name, body),
        (_, "rotate", Write) => manage::rotate(ctx, mount, name),
        (_, "trim", Write) => manage::trim(ctx, mount, name, body),
        (_, "import", Write) => import::import(ctx, mount, name, body),
        (_, "import_version", Write) => import::import_version(ctx, mount, name, body),
        (_, "soft-delete", Delete) => manage::set_soft_deleted(ctx, mount, name, true),
        (_, "soft-delete-restore", Write) => manage::set_soft_deleted(ctx, mount, name, false),
        (_, "csr", Write) => certificate::request(ctx, mount, name, body),
        (_, "set-certificate", Write) => certificate::set(ctx, mount, name, body),
        (_, action, _) => {
            let pattern = if action.is_empty() { "keys/{name}" } else { &*format!("keys/{{name}}/{action}") };
            let is_there = ENDPOINTS.iter().any(|endpoint| endpoint.pattern == pattern);
            Err(if is_there { Error::Unsupported } else { Error::NotFound })
        }
    }
}

fn compute(
    ctx: &mut Context<'_>,
    mount: &Mount,
    area: &str,
    rest: &str,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let body = request.body;
    let (name, more) = rest.split_once('/').unwrap_or((rest, ""));
    match area {
        "hash" if !body.contains_key("input") => Err(Error::invalid("input missing")),
        "hash" if !rest.contains('/') => tools::handle(ctx, ToolRequest::Hash, rest, body),
        "random" => tools::handle(ctx, ToolRequest::Random, rest, body),
        "config" if rest == "keys" => config::write(ctx, mount, body),
        "cache-config" if rest.is_empty() => config::write_cache(ctx, mount, body),
        "restore" if !rest.contains('/') => backup::restore(ctx, mount, rest, body),
        "wrapping_key" | "export" | "byok-export" | "backup" => Err(Error::Unsupported),
        _ if name.is_empty() => Err(Error::NotFound),
        "datakey" => encryption::data_key(ctx, mount, name, more, body),
        "sign" => signing::sign(ctx, mount, (name, more), body),
        "verify" => signing::verify(ctx, mount, (name, more), body),
        "hmac" => signing::hmac(ctx, mount, (name, more), body),
        _ if !more.is_empty() => Err(Error::NotFound),
        "encrypt" => encryption::encrypt(ctx, mount, name, body),
        "decrypt" => encryption::decrypt(ctx, mount, name, body),
        "rewrap" => encryption::rewrap(ctx, mount, name, body),
        "derive-key" => import::derive_key(ctx, mount, name, body),
        _ => Err(Error::NotFound),
    }
}

fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    area: &str,
    rest: &str,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    let mut parts = rest.splitn(3, '/');
    let mut part = || parts.next().unwrap_or_default();
    let (first, second, third) = (part(), part(), part());
    match area {
        "wrapping_key" if rest.is_empty() => import::read_wrapping_key(ctx, mount),
        "config" if rest == "keys" => config::read(ctx, mount),
        "cache-config" if rest.is_empty() => config::read_cache(ctx, mount),
        "backup" if !first.is_empty() && second.is_empty() => {
            backup::backup(ctx, mount, first, request.query)
        }
        "export" if !second.is_empty() => export::export(ctx, mount, (first, second, third), request.query),
        "byok-export" if !second.is_empty() => {
            export::export_wrapped(ctx, mount, (first, second, third), request.query)
        }
        _ if ENDPOINTS.iter().any(|endpoint| {
            endpoint.operations.contains(&Operation::Write)
                && endpoint.pattern.split('/').next() == Some(area)
        }) =>
        {
            Err(Error::Unsupported)
        }
        _ => Err(Error::NotFound),
    }
}

#[cfg(test)]
mod tests;
