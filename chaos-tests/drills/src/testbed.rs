//! What a drill needs of its surroundings. Nodes are numbered from 0, and named from `n1`.

use std::sync::mpsc::Receiver;

use anyhow::Result;
use serde_json::Value;

pub const SECOND_US: u64 = 1_000_000;
/// How old a stale answer may be. The nodes have it as `stale_fallback_s`.
pub const STALE_S: u64 = 120;
pub const CONSISTENCY: &str = "x-conclave-consistency";

/// A request that the testbed sends with a root token, from the site of the node that is asked.
pub struct Request {
    pub path: String,
    /// A request with a body is a POST, and one without is a GET.
    pub body: Option<Value>,
    pub headers: Vec<(&'static str, String)>,
}

impl Request {
    pub(crate) fn get(path: &str) -> Self {
        Self { path: path.to_owned(), body: None, headers: vec![(CONSISTENCY, "linearizable".to_owned())] }
    }

    pub fn post(path: &str, body: Value) -> Self {
        Self { body: Some(body), ..Self::get(path) }
    }
}

#[derive(Default)]
pub struct Response {
    /// 0 if there was no answer.
    pub status: u16,
    pub body: Value,
    pub index: Option<u64>,
    pub stale_for_ms: Option<u64>,
}

impl Response {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.status, self.body[if self.is_success() { "data" } else { "errors" }])
    }
}

/// A response that has yet to arrive. The channel's sender is dropped if the connection breaks.
pub type Pending = Receiver<Response>;

pub trait Testbed {
    fn now_us(&self) -> u64;

    /// The Unix time at which [`Testbed::now_us`] was 0.
    fn origin_us(&self) -> u64;

    /// Lets a few milliseconds pass at most.
    fn tick(&mut self) -> Result<()>;

    fn send(&mut self, node: usize, request: Request) -> Result<Pending>;

    /// Cuts the link between the nodes of each pair, and heals all other links.
    fn cut(&mut self, pairs: &[(usize, usize)]) -> Result<()>;

    /// Whether the last call of [`Testbed::cut`] has yet to take its full effect.
    fn is_cutting(&self) -> bool;

    fn kill(&mut self, node: usize) -> Result<()>;

    /// Starts a node that was killed, and makes sure that it gets unsealed.
    fn start(&mut self, node: usize) -> Result<()>;

    /// Gives a running node the key shares, if the cluster has no automatic seal.
    fn unseal(&mut self, node: usize) -> Result<()>;

    /// Copies the disk of a running node at one moment. `number` names the copy.
    fn snapshot(&mut self, node: usize, number: usize) -> Result<()>;

    /// Puts a copy in the place of a killed node's disk.
    fn restore(&mut self, node: usize, number: usize) -> Result<()>;

    fn api_addr(&self, node: usize) -> String;

    /// Returns whether a fenced node sets its data aside. If not, the testbed gives the node an empty disk.
    fn keeps_superseded_data(&self) -> bool;
}
