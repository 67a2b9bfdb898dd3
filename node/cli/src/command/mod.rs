//! The commands, a file or folder for each family: each turns arguments into requests and responses into a report.

pub mod access;
pub mod access_key;
pub mod audit;
pub mod auth;
pub mod common;
pub mod diagnostics;
pub mod identity;
pub mod key;
pub mod kv;
pub mod leak;
pub mod lease;
pub mod logical;
pub mod login;
pub mod operator;
pub mod pki;
pub mod plugin;
pub mod policy;
pub mod print;
pub mod project;
pub mod receiver;
pub mod secrets;
pub mod ssh;
pub mod token;
pub mod transit;
pub mod undo;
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
