//! The requests that this node is answering, for `sys/in-flight-req`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use conclave_kernel::Operation;
use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;
use conclave_runtime::per_cpu::PerCpu;
use conclave_schema::Response;
use parking_lot::Mutex;

use super::call::Call;
use super::request_syntax;
use super::route::Route;

/// The maximum number of requests in the list. The oldest requests are listed.
const LISTED_MAX: usize = 1_000;

#[derive(Default)]
pub struct InFlight(PerCpu<Mutex<Shard>>);

#[derive(Default)]
struct Shard {
    next_number: u64,
    requests: BTreeMap<u64, Running>,
}

#[derive(Clone)]
struct Running {
    id: String,
    began: Instant,
    client: Option<SocketAddr>,
    operation: Operation,
    route: &'static Route,
}

#[derive(Response)]
pub struct InFlightRequest {
    start_time: String,
    client_remote_address: Option<String>,
    /// The route's pattern, without names.
    request_path: String,
    request_method: String,
}

/// Keeps a request in the list until this guard is dropped.
pub struct Listed<'a>(&'a Mutex<Shard>, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let removed = self.0.lock().requests.remove(&self.1);
        debug_assert!(removed.is_some(), "only its guard removes a request");
    }
}

impl InFlight {
    pub fn add(&self, route: &'static Route, call: &Call, began: Instant) -> Listed<'_> {
        let id = call.request_id.clone();
        let client = call.client;
        let operation = call.operation;

        let own = self.0.local();
        let mut shard = own.lock();
        let number = shard.next_number;
        shard.next_number += 1;
        shard.requests.insert(number, Running { id, began, client, operation, route });
        Listed(own, number)
    }

    /// Lists the running requests by their IDs. Each shows its route's pattern instead of its path, because
    /// people send this list to others and names are secret.
    pub fn list(&self) -> BTreeMap<String, InFlightRequest> {
        let mut all = Vec::new();
        for shard in self.0.iter() {
            all.extend(shard.lock().requests.values().take(LISTED_MAX).cloned());
        }
        all.sort_by_key(|running| running.began);

        let describe = |running: Running| {
            let began_ms = wall_clock_ms().saturating_sub(running.began.elapsed().as_millis() as u64);
            let described = InFlightRequest {
                start_time: time_text(began_ms),
                client_remote_address: running.client.map(|client| client.to_string()),
                request_path: format!("/v1/{}", running.route.pattern),
                request_method: request_syntax::method(running.operation).to_owned(),
            };
            (running.id, described)
        };
        all.into_iter().take(LISTED_MAX).map(describe).collect()
    }
}
