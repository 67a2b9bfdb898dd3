//! The commands, one file for each subject: each turns arguments into requests and responses into a report.

pub mod access;
pub mod access_key;
pub mod access_request;
mod activate;
mod alerts;
pub mod audit;
mod audit_query;
pub mod auth;
mod autopilot;
mod backup_now;
mod backup_source;
pub mod change;
mod change_password;
pub mod cluster;
pub mod debug;
mod deletion;
pub mod doctor;
mod explain;
mod failing;
pub mod generate_root;
mod group;
pub mod history;
pub mod identity;
pub mod invitation;
pub mod kv;
pub mod kv_delete;
mod kv_diff;
mod kv_edit;
mod kv_metadata;
mod kv_patch;
pub mod kv_references;
mod kv_search;
mod kv_transfer;
pub mod leak;
pub mod lease;
mod lock_out;
pub mod logical;
pub mod login;
pub mod logout;
pub mod monitor;
pub mod operator;
pub mod pages;
mod pgp_keys;
pub mod pki;
pub mod plugin;
pub mod policy;
pub mod print;
pub mod project;
mod project_api;
mod project_change;
mod project_service;
pub mod protect;
mod quorum;
mod raft;
mod raft_join;
pub mod receiver;
mod reconcile;
mod recover;
mod recover_root;
mod rekey;
pub mod run;
mod seals;
pub mod secrets;
mod service_account_key;
pub mod setup;
mod site;
mod site_lost;
mod site_promote;
mod snapshot;
mod snapshot_part;
pub mod ssh;
mod static_seal;
pub mod status;
pub mod token;
mod token_search;
mod totp;
pub mod transit;
pub mod trash;
pub mod watch;

use conclave_client::{Client, Method, Request};
use conclave_toolkit::failure::Failure;
use serde_json::Value;

/// Sends a request that concerns one node to that node only, and never repeats it once the node may have
/// received it.
async fn send_to_node(client: &Client, method: Method, path: &str, body: Value) -> Result<Value, Failure> {
    let request = match method {
        Method::Put => Request::put(path, body),
        _ => Request::post(path, body),
    };
    Ok(client.first_node().send(request.once()).await?.into_body())
}

/// A path without the leading and trailing slashes that users may type.
fn trimmed(path: &str) -> &str {
    path.trim_matches('/')
}
