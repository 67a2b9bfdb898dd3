//! `totp`: time-based one-time passwords. It generates codes for other services, and verifies codes of users.
//!
//! ```text
//! EngineRecord [mount, "keys", name]   a secret, and how its codes are made   (key.rs)
//! EngineMoment [mount, name]           the last code that was used, and the recent wrong ones    (code.rs)
//! ```

mod code;
mod key;
#[cfg(test)]
mod tests;

use conclave_kernel::backend::{Engine, Endpoint, Request};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};
use conclave_kernel::context::Context;
use conclave_kernel::plan::PlanOutcome;

pub struct Totp;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(&[List], "keys", "List keys."),
    Endpoint::new(&[Read, Write, Delete], "keys/{name}", "Create, import, read or delete a key."),
    Endpoint::new(
        &[Read, Write],
        "code/{name}",
        "Generate the current code (read), or validate a code (write).",
    ),
];

impl Engine for Totp {
    fn name(&self) -> &'static str {
        "totp"
    }

    fn types(&self) -> &'static [&'static str] {
        &["totp"]
    }

    fn since_format(&self) -> u32 {
        5
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    /// As in OpenBao, which does not distinguish `create` from `update` here.
    fn creates(&self, _ctx: &Context<'_>, _mount: &Mount, _path: &str) -> Result<bool, Error> {
        Ok(false)
    }

    fn handle(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<PlanOutcome, Error> {
        let path = request.path.trim_end_matches('/');
        match (path.split_once('/').unwrap_or((path, "")), request.operation) {
            (("keys", ""), List) => key::list(ctx, mount, request.query),
            (("keys", ""), _) => Err(Error::Unsupported),
            (("keys" | "code", name), _) if name.is_empty() || name.contains('/') => Err(Error::NotFound),
            (("keys", name), Read) => key::read(ctx, mount, name),
            (("keys", name), Write) => key::write(ctx, mount, name, request.body),
            (("keys", name), Delete) => key::delete(ctx, mount, name),
            (("code", name), Read) => code::make(ctx, mount, name),
            (("code", name), Write) => code::check(ctx, mount, name, request.body),
            (("keys" | "code", _), _) => Err(Error::Unsupported),
            _ => Err(Error::NotFound),
        }
        .map(Into::into)
    }
}
