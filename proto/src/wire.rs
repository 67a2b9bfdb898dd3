//! Header names and limits that clients and servers share.

/// The version of OpenBao whose API this server implements.
pub const API_VERSION: &str = "2.7.2";

/// Token of the caller, as Vault's clients send it.
pub const HEADER_TOKEN: &str = "x-vault-token";
/// Requests a wrapped response with this lifetime, as a duration.
pub const HEADER_WRAP_TTL: &str = "x-vault-wrap-ttl";
/// An MFA code that is sent with a login: `METHOD:CODE`. Can be repeated.
pub const HEADER_MFA: &str = "x-vault-mfa";
/// Sent by every Vault client. It forces browsers to send a CORS preflight request.
pub const HEADER_REQUEST: &str = "x-vault-request";
/// The applied index of the state that the response was read from.
pub const HEADER_INDEX: &str = "x-conclave-index";
/// The node that responded.
pub const HEADER_NODE: &str = "x-conclave-node";
/// The [code](crate::error_code) of an error.
pub const HEADER_ERROR: &str = "x-conclave-error";
/// With `stale`, a node that is cut off answers from its own state. With `linearizable`, it never does.
pub const HEADER_CONSISTENCY: &str = "x-conclave-consistency";
/// The maximum age of a stale response that the client accepts, as a duration (`30s`).
pub const HEADER_MAX_STALE: &str = "x-conclave-max-stale";
/// How old a stale response may be at most, in milliseconds with the unit (`120ms`).
pub const HEADER_STALE_FOR: &str = "x-conclave-stale-for";
/// Begins the warning of a stale response. The maximum age in milliseconds and ` ms old` follow.
pub const WARNING_STALE: &str = "this answer is stale: it may be up to ";
/// The status of a response from a node that is no longer part of its cluster. The node has not acted on the
/// request.
pub const STATUS_REMOVED: u16 = 530;
/// Identifies a change, so that a retry is safe: it is applied once, and a retry gets the first response.
pub const HEADER_IDEMPOTENCY_KEY: &str = "x-conclave-idempotency-key";
/// With the value [`WARNINGS_ALL`], asks for the warnings of a change even where Vault responds without a
/// body.
pub const HEADER_WARNINGS: &str = "x-conclave-warnings";
pub const WARNINGS_ALL: &str = "all";
/// One of the warnings that `HEADER_WARNINGS` asks for: everything was as requested already, or there was
/// nothing to act on.
pub const WARNING_NOTHING_CHANGED: &str = "The request changed nothing";
/// One of the warnings that `HEADER_WARNINGS` asks for: the change locks out the last administrator. This
/// text is also the value of [`HEADER_WARNING`], and the message of a refusal for [`REFUSE_LOCK_OUT`].
pub const WARNING_LOCK_OUT: &str = "This change takes away the last administrator: afterwards no login and no lasting \
    token may write policies. The ways back in are 'conclave operator recover-root' beside a node with an automatic \
    seal, and 'conclave operator generate-root' with key shares";
/// A field next to `data` in a response that was read with time-limited access. It has the milliseconds after
/// which no cache may serve the response.
pub const FIELD_ACCESS_TTL: &str = "access_ttl_ms";
/// The same number as `FIELD_ACCESS_TTL`, as a header, which all APIs send.
pub const HEADER_ACCESS_TTL: &str = "x-conclave-access-ttl-ms";
/// A field next to `data` in a read of a secret that has former paths, or whose references lead to such a
/// secret. It lists the [names](crate::path_names::PathNames) of each, for the rules of caches.
pub const FIELD_RENAMED_PATHS: &str = "renamed_paths";
/// The warning of a deletion that is final although the client has not asked for that.
pub const WARNING_TRASH_OFF: &str = "The trash is off, so only a backup can bring this back. To keep later \
    deletions: conclave trash retention 7d";
/// Begins the warning of a comparison of folders that is incomplete. The number of secrets follows.
pub const WARNING_NOT_COMPARED: &str = "Secrets that you may not read on both sides are left out: ";
/// Carries a warning that must not be lost when the response has no body.
pub const HEADER_WARNING: &str = "x-conclave-warning";
/// Marks a change that brings in another server's state, and so must not undo any withdrawal of a grant. The
/// header's value does not matter.
pub const HEADER_IMPORT: &str = "x-conclave-import";
/// Begins the warnings that belong into an import's report.
pub const WARNING_IMPORT: &str = "Import: ";
/// Part of the error message about a call to another system that was sent and not answered. Such an error
/// has the code `upstream_unknown`.
pub const MAY_HAVE_TAKEN_EFFECT: &str = "It may have taken effect there";
/// With the value `true`, accepts the [harms](crate::harm) of a change.
pub const HEADER_FORCE: &str = "x-conclave-force";
/// The first line of the refusal of a harmful change. Each further line describes a harm.
pub const REFUSAL_OF_HARMS: &str = "this would do harm, so nothing is changed. To do it anyway, add -force (in other \
    clients, the header X-Conclave-Force: true; in vault and bao, -header=X-Conclave-Force=true).";
/// With the value `true`, also refuses the harms that Vault's clients rely on: unknown fields, policies that do
/// not exist, and the reset of fields that a write omits. Servers that do not know the header ignore it.
pub const HEADER_STRICT: &str = "x-conclave-strict";
/// Names a kind of warning. A change that would cause such a warning is refused instead.
pub const HEADER_REFUSE: &str = "x-conclave-refuse";
pub const REFUSE_LOCK_OUT: &str = "lock-out";
pub const REFUSE_UNKNOWN_FIELDS: &str = "unknown-fields";
/// Makes a request a dry run: it is refused in any case, and the refusal names its harms. Release 0.6.0 refuses this
/// value as unknown, whereas it would ignore a new header or field, and make the change.
pub const REFUSE_CHANGE: &str = "change";
/// Identifies the request in logs and in the response's `request_id`.
pub const HEADER_REQUEST_ID: &str = "x-request-id";

/// Maximum size of a request body, in bytes.
pub const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum size of any encrypted record, in bytes. For a secret, that is one version with its path.
pub const RECORD_BYTES_MAX: usize = 1024 * 1024;
/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// How the token begins with which a caller on another machine initializes or joins a new node.
pub const INIT_TOKEN_PREFIX: &str = "ci1.";
