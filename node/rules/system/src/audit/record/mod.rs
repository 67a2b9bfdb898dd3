//! An audit record, in Vault's schema: the caller, the request, the client's address, and the
//! result.
//!
//! A request has two records: one is written before the request takes effect, and one before it is answered. Both
//! have the caller and the request, so that part is made once ([`AuditedRequest::write`]) for each device, with
//! that device's hashes. The second record of a login has the holder of the new token in place of the caller.
//!
//! - `sys/health`, `sys/seal-status`, `sys/leader` and `GET sys/init` have no records. A request that a lagging node
//!   relays is also in the leader's log, with the same ID. A rotation's writes are recorded, but a failing device does
//!   not stop them.
//! - A device has one hash key for all nodes, which key rotations do not change. A sealed node has no key, and leaves
//!   out what it would hash.
//! - The responses with projects, one project, or `sys/internal/ui/resultant-acl` are `{"omitted": true}`, because they
//!   are large and hold no secret.
//! - For a promotion or an approved change, `references` lists the sources, and the changed secrets with an
//!   `operation`.
//! - A request to a cloud's API has its `action` and `secret_version`. If the client did not wait, the record says 504.
//! - There is no `client_certificate_serial_number`, because only logins verify certificates.

use std::net::SocketAddr;
use std::ops::Range;

use conclave_access::identity::TOKEN_MOUNT_PATH;
use conclave_kernel::Operation;
use conclave_kernel::cloud_apis::CloudOperation;
use conclave_kernel::mount::RUNNING_VERSION;

use super::caller::{Caller, CallerFields};
use super::granted::{Granted, TokenPosition, Wrapped};
use super::hash::{Salt, Texts};
use super::headers::{AuditedHeader, write_headers};
use super::memory::Memory;
use super::path::without_tokens;
use super::reads::ReadPath;
use super::write::{OMITTED, member, member_if_any, object, raw, raw_hash, text, time, word};

/// Longest data of a request or an answer in a record, in bytes; longer data is marked as omitted.
const DATA_BYTES_MAX: usize = 1024 * 1024;
/// Begins the member that describes the caller.
const AUTH: &[u8] = b",\"auth\":";
/// The caller of a request without a valid token.
const NOBODY: &[u8] = b"{\"token_type\":\"default\"}";
/// The caller of a request that needs no token.
const ANYBODY: &[u8] = b"{\"policy_results\":{\"allowed\":true},\"token_type\":\"default\"}";

/// The mount that the path leads to.
#[derive(Default)]
pub struct MountPoint<'a> {
    pub path: &'a str,
    pub engine_type: &'a str,
    pub accessor: &'a str,
    /// Members of a request's data whose strings the mount's operator wants to read in the audit
    /// log.
    pub plain_request_keys: &'a [String],
}

impl MountPoint<'_> {
    /// Appends the members that name the mount.
    fn write_names(&self, out: &mut Vec<u8>) {
        member("mount_point", self.path, out);
        member("mount_type", self.engine_type, out);
        member_if_any("mount_accessor", self.accessor, out);
    }

    /// Appends the mount's version and class. `version` is the name of the member for the version of the
    /// engine or login method.
    fn write_kind(&self, version: &str, out: &mut Vec<u8>) {
        word(version, RUNNING_VERSION, out);
        word("mount_class", if self.path.starts_with("auth/") { "auth" } else { "secret" }, out);
    }
}

/// The properties of a request that are recorded.
#[derive(Default)]
pub struct AuditedRequest<'a> {
    pub id: &'a str,
    pub operation: &'static str,
    pub path: &'a str,
    pub cloud: Option<CloudOperation>,
    pub client: Option<SocketAddr>,
    pub token: Option<&'a str>,
    pub caller: Option<Caller<'a>>,
    /// If the request is the cluster's own work and has no caller, the display name of that work.
    pub task: Option<&'static str>,
    /// Whether the request needs no token. Its credentials, if any, are then in its body.
    pub proves_identity_in_body: bool,
    pub mount: Option<MountPoint<'a>>,
    /// The body as JSON, known to be well formed. An unauthenticated client's body is included only if the route
    /// needs no token because the body has the credentials, as at a login.
    pub body: Option<&'a [u8]>,
    pub query: &'a [(String, String)],
    /// The lifetime of the wrapping token that the caller asks for, in seconds.
    pub wrap_ttl_s: Option<u64>,
    /// The request headers that an operator has chosen to be recorded.
    pub headers: &'a [AuditedHeader<'a>],
}

/// The result of a request.
#[derive(Default)]
pub struct AuditedResponse<'a> {
    pub status: u16,
    /// The log index of the state that the answer was made from, or at which the request took effect.
    pub index: Option<u64>,
    /// The version of a secret that a cloud's API has read or written. Vault's API has it in the data.
    pub secret_version: Option<u64>,
    /// The secrets that were read through references, as JSON.
    pub references: Option<&'a str>,
    /// The answer's data as JSON.
    pub data: Option<&'a [u8]>,
    /// The token that the answer hands out, as JSON; also if the answer is wrapped.
    pub auth: Option<&'a [u8]>,
    /// The id of the lease that comes with the answer, as JSON.
    pub lease_id: Option<&'a [u8]>,
    /// The wrapping token that is returned in place of the answer, as JSON.
    pub wrap_info: Option<&'a [u8]>,
    pub warnings: &'a [String],
    /// The error message that the caller got.
    pub refusal: Option<&'a str>,
    /// Whether the request was a login. The record then has the holder of the new token as the caller.
    pub is_login: bool,
}

/// The records of one request for one device: what both have in common, made once.
pub struct Record {
    /// The serialized members for the caller, followed by those for the request (from `request_at`) and those
    /// for the mount (from `mount_at`).
    shared: Memory,
    request_at: usize,
    mount_at: usize,
    /// The kind of texts in the response's data, which decides whether their hashes may be cached.
    answers: Texts,
    /// The request's path, if the request is a read.
    read_path: Option<ReadPath>,
}

/// Returns Vault's name of an operation. Every write is called `update`, because it is not known yet whether it
/// will create something.
pub fn operation_name(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "read",
        Operation::Write => "update",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::List => "list",
        Operation::Scan => "scan",
    }
}

impl AuditedRequest<'_> {
    /// Serializes the parts that both records of the request share.
    ///
    /// `salt` is the device's salt. It is `None` while the node is sealed, and values that would be hashed
    /// are then omitted.
    pub fn write(&self, salt: Option<&Salt>) -> Record {
        let caller = match (salt, self.token.filter(|token| !token.is_empty()), &self.caller) {
            (Some(salt), Some(token), Some(caller)) => {
                Some((salt.caller_fields(token, caller), caller.granted_by))
            }
            _ => None,
        };

        let mut out = Memory::default();
        out.extend_from_slice(AUTH);
        match (&caller, self.task) {
            (None, Some(task)) => object(&mut out, |out| {
                word("display_name", task, out);
                word("token_type", "default", out);
            }),
            (Some((fields, granted_by)), _) => fields.write_auth(*granted_by, &mut out),
            (None, None) => {
                out.extend_from_slice(if self.proves_identity_in_body { ANYBODY } else { NOBODY })
            }
        }

        let request_at = out.len();
        out.extend_from_slice(b",\"request\":");
        let fields = caller.as_ref().map(|(fields, _)| &**fields);
        let mount_names = object(&mut out, |out| self.write_request(salt, fields, out));

        // The response names the mount too.
        let mount_at = out.len();
        if let Some(mount) = &self.mount {
            out.extend_from_within(mount_names);
            mount.write_kind("mount_running_plugin_version", &mut out);
        }

        let answers = if self.path.starts_with(TOKEN_MOUNT_PATH) { Texts::OfTokens } else { Texts::Secrets };
        let read_path = match salt {
            Some(salt) if self.operation == operation_name(Operation::Read) => {
                Some(salt.reads.path(self.path))
            }
            _ => None,
        };
        Record { shared: out, request_at, mount_at, answers, read_path }
    }

    /// Appends the members of the `request` object. Returns the range of `out` that has the members which
    /// name the mount.
    fn write_request(
        &self,
        salt: Option<&Salt>,
        caller: Option<&CallerFields>,
        out: &mut Vec<u8>,
    ) -> Range<usize> {
        member("id", self.id, out);
        if let Some(caller) = caller {
            out.extend_from_slice(&caller.client_id);
        }
        word("operation", self.operation, out);

        let mut mount_names = out.len()..out.len();
        if let Some(mount) = &self.mount {
            mount.write_names(out);
            mount_names.end = out.len();
            mount.write_kind("mount_running_version", out);
        }

        match (caller, salt) {
            (Some(caller), _) => out.extend_from_slice(&caller.tokens),
            (None, Some(salt)) => raw_hash("client_token", salt, self.token.unwrap_or_default(), out),
            (None, None) => {}
        }

        raw("namespace", b"{\"id\":\"root\"}", out);
        member("path", &without_tokens(self.path, salt), out);
        if let Some(operation) = self.cloud {
            member("action", &format_args!("{operation}"), out);
        }
        if let Some(salt) = salt {
            self.write_data(salt, out);
        }

        if let Some(client) = self.client {
            // An IPv4 address that is mapped into IPv6 is recorded as IPv4.
            member("remote_address", &client.ip().to_canonical(), out);
            member("remote_port", &client.port(), out);
        }
        if let Some(ttl_s) = self.wrap_ttl_s {
            member("wrap_ttl", &ttl_s, out);
        }
        write_headers(salt, self.headers, out);
        mount_names
    }

    /// Appends the `data` member: the body, or the query of a request that has no body.
    fn write_data(&self, salt: &Salt, out: &mut Vec<u8>) {
        const NOTHING: [&[u8]; 3] = [b"", b"null", b"{}"];
        if let Some(body) = self.body.map(<[u8]>::trim_ascii).filter(|body| !NOTHING.contains(body)) {
            let plain = self.mount.as_ref().map_or(&[][..], |mount| mount.plain_request_keys);
            write_hashed_data(salt, Texts::Secrets, body, plain, out);
            return;
        }

        let mut shown =
            self.query.iter().filter(|(name, _)| !matches!(name.as_str(), "list" | "scan")).peekable();
        if shown.peek().is_none() {
            return;
        }

        out.extend_from_slice(b",\"data\":{");
        for (index, (name, value)) in shown.enumerate() {
            if index > 0 {
                out.push(b',');
            }
            text(&without_tokens(name, Some(salt)), out);
            out.push(b':');
            salt.write_value(Texts::Secrets, value, out);
        }
        out.push(b'}');
    }
}

impl Record {
    /// Appends the request's first record, which is written before the request takes effect. `error` is set if the
    /// request is already known to be refused.
    pub fn request(&self, time_ns: i128, error: Option<&str>, out: &mut Vec<u8>) {
        self.begin(time_ns, "request", None, out);
        if let Some(error) = error {
            member("error", error, out);
        }
        out.push(b'}');
    }

    /// Appends the request's second record, which is written before the answer is sent.
    pub fn response(
        &self,
        time_ns: i128,
        salt: Option<&Salt>,
        plain_keys: &[String],
        response: &AuditedResponse<'_>,
        out: &mut Vec<u8>,
    ) {
        let granted = salt.and_then(|salt| Some((salt, Granted::read(response.auth?)?)));
        let holder = response.is_login.then(|| {
            let mut holder = AUTH.to_vec();
            match &granted {
                Some((salt, granted)) => granted.write(salt, TokenPosition::Caller, &mut holder),
                None => holder.extend_from_slice(NOBODY),
            }
            holder
        });
        self.begin(time_ns, "response", holder.as_deref(), out);

        out.extend_from_slice(b",\"response\":");
        object(out, |out| {
            if response.wrap_info.is_none()
                && let Some((salt, granted)) = &granted
            {
                out.extend_from_slice(AUTH);
                granted.write(salt, TokenPosition::Answer, out);
            }
            out.extend_from_slice(&self.shared[self.mount_at..]);
            if let Some(salt) = salt {
                response.write_contents(salt, self, plain_keys, out);
            }
        });

        member("status", &response.status, out);
        if let Some(index) = response.index {
            member("index", &index, out);
        }
        if let Some(version) = response.secret_version {
            member("secret_version", &version, out);
        }
        if let Some(targets) = response.references {
            raw("references", targets.as_bytes(), out);
        }
        if response.refusal.is_some() {
            member("error", error_of(response.status), out);
        }
        out.push(b'}');
    }

    /// Appends the start of a record. `holder`, if given, replaces the member that describes the request's
    /// caller.
    fn begin(&self, time_ns: i128, kind: &'static str, holder: Option<&[u8]>, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"time\":");
        time(time_ns, out);
        word("type", kind, out);
        out.extend_from_slice(holder.unwrap_or_default());
        let from = if holder.is_some() { self.request_at } else { 0 };
        out.extend_from_slice(&self.shared[from..self.mount_at]);
    }
}

impl AuditedResponse<'_> {
    fn write_contents(&self, salt: &Salt, record: &Record, plain_keys: &[String], out: &mut Vec<u8>) {
        if let Some(id) = self.lease_id {
            out.extend_from_slice(b",\"secret\":");
            object(out, |out| raw("lease_id", id, out));
        }
        if let Some(refusal) = self.refusal {
            out.extend_from_slice(b",\"data\":{\"error\":");
            salt.write_hash(refusal, out);
            out.push(b'}');
        } else if let Some(json) = self.data.filter(|json| json.trim_ascii() != b"null") {
            let write = |out: &mut Vec<u8>| write_hashed_data(salt, record.answers, json, plain_keys, out);
            match record.read_path {
                Some(path) => salt.reads.write(path, json, plain_keys, out, write),
                None => write(out),
            }
        }
        if !self.warnings.is_empty() {
            member("warnings", self.warnings, out);
        }
        if let Some(wrapped) = self.wrap_info.and_then(Wrapped::read) {
            out.extend_from_slice(b",\"wrap_info\":");
            wrapped.write(salt, out);
        }
    }
}

/// Returns the error text that is recorded in clear for a status. The error message itself is never recorded
/// in clear, because it may repeat what was sent.
pub fn error_of(status: u16) -> &'static str {
    match status {
        400 => "invalid request",
        403 => "permission denied",
        404 => "unsupported path",
        405 => "unsupported operation",
        413 | 415 | 429 => "request refused",
        503 => "unavailable",
        504 => "unknown outcome",
        _ => "internal error",
    }
}

fn write_hashed_data(salt: &Salt, texts: Texts, json: &[u8], plain: &[String], out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"data\":");
    if salt.rewrite(texts, json, plain, DATA_BYTES_MAX, out).is_err() {
        out.extend_from_slice(OMITTED);
    }
}

#[cfg(test)]
mod tests;
