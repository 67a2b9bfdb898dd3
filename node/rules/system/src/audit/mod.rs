//! The pure part of the audit log: the content of a record, the keyed hashes that stand for
//! secrets, and the hash chain over the lines.
//!
//! A record is one line of JSON in Vault's schema. Names, paths, times and warnings are recorded in clear, as are
//! the fields and headers that an operator has exempted from hashing. All other strings that a caller sent or
//! received are recorded as keyed hashes ([`Salt`]). The last member of each line ties it to the others
//! ([`Chain`]), and [`Verifier`] finds what has been changed since.

mod alert;
mod anchors;
mod caller;
mod chain;
mod granted;
mod hash;
mod headers;
mod json;
mod memory;
mod path;
mod reads;
mod record;
mod retention;
mod shorten;
mod table;
mod verify;
mod words;
mod write;

pub use alert::write_alert;
pub use anchors::{Anchor, LogHead, anchors, plan_anchors};
pub use caller::Caller;
pub use chain::{Chain, HASH_BYTES, Head, newest};
pub use hash::Salt;
pub use headers::{
    AuditedHeader, AuditedHeaders, HeaderList, HeaderSettings, delete_header, list_headers, read_header,
    write_header,
};
pub use json::members;
pub use memory::Memory;
pub use path::without_tokens;
pub use record::{AuditedRequest, AuditedResponse, MountPoint, Record, operation_name};
pub use retention::{RETENTION, Retention};
pub use shorten::shortened;
pub use table::{DeviceTable, Enabled, devices, devices_key, in_use, plan_disable, plan_enable};
pub use verify::{Finding, LinePosition, Verdict, Verifier};
pub use write::OMITTED;
