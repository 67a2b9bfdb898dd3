//! The upper layer of Conclave's rules: the API below `sys/`, the seal, the audit log's records, and the background
//! work that needs both tokens and engines. It is as pure as `conclave-kernel`, and knows no engine by name.

pub mod alert;
pub mod audit;
pub mod backup_schedule;
pub mod cloud_api;
pub mod cors;
pub mod credentials;
pub mod cubbyhole;
pub mod dispatch;
pub mod doctor;
pub mod due;
pub mod event;
pub mod gate;
pub mod hold;
pub mod import;
pub mod invitation;
pub mod leak;
pub mod lease;
pub mod lost;
pub mod mount;
pub mod offboard;
pub mod quota;
pub mod record_types;
pub mod reset;
pub mod restore;
pub mod seal;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod undo;
pub mod warnings;
