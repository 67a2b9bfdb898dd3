//! The local proxy through which a command uses guarded keys. It holds no key and enforces nothing: the nodes do both.
//!
//! ```text
//! command -> listener -> another host ---------------------> direct: a tunnel
//!              `-> a guarded host: TLS ends here -> no placeholder -> direct: a request from this machine
//!                                                     `-> a placeholder -> relay: frames to a node, which adds the key
//! ```
//!
//! Each start of a command gets a proxy of its own, with a new port, password and certificate authority.

mod advice;
mod authority;
mod direct;
mod git;
mod keys;
mod listener;
mod message;
mod relay;
mod routing;
mod trust;

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::sync::Arc;

use conclave_client::Secret;
use conclave_cloud::Variables as Environment;
use conclave_toolkit::failure::Failure;
use tokio::net::TcpListener;

pub use self::advice::Notices;
use self::authority::Authority;
use self::direct::Direct;
pub use self::keys::{Key, attach, detach};
use self::listener::Router;
use self::relay::Relay;
use self::routing::Entrance;
use self::trust::Trust;
use crate::cache::{Task, Upstream};
use crate::private_folder::PrivateFolder;

/// A running proxy. Dropping it closes its port, and removes its files.
pub struct Proxy {
    router: Arc<Router>,
    _listener: Task,
    _bundles: PrivateFolder,
}

impl Proxy {
    /// Starts a proxy if there are `keys`, and extends `variables` by those that lead `program` to it.
    pub fn start(
        keys: Vec<Key>,
        upstream: &Upstream,
        program: &OsStr,
        variables: &mut Vec<(String, String)>,
    ) -> Result<Option<Self>, Failure> {
        if keys.is_empty() {
            return Ok(None);
        }
        let failed = |error: &dyn std::fmt::Display| {
            Failure::local(format!("cannot start the proxy for guarded keys: {error}"))
        };
        // A secret may name a proxy or a bundle too, and then takes precedence as it would without this proxy.
        let earlier = Environment::of_process().with(variables.clone());

        let socket = listen().map_err(|error| failed(&error))?;
        let entrance = Entrance::new(socket.local_addr().map_err(|error| failed(&error))?);
        let authority = Authority::new(&keys).map_err(|error| failed(&error))?;
        let bundles = PrivateFolder::create()?;
        let trust = Trust::write(&earlier, &authority.pem, &bundles).map_err(|error| failed(&error))?;
        let direct = Direct::new(&earlier, trust.earlier_roots.clone())?;

        let base_urls = routing::base_urls(&keys, &entrance, &earlier);
        advice::announce(&keys, program, &earlier);
        variables.extend(routing::proxy_variables(&keys, &entrance, &earlier));
        variables.extend(git::variables(&keys, &entrance, &trust.git_bundle, &earlier));
        variables.extend(base_urls);
        variables.extend(trust.variables);

        let notices = Arc::<Notices>::default();
        let relay = Relay::new(upstream.clone(), Arc::clone(&notices));
        let router = Arc::new(Router { keys, entrance, authority, direct, relay, notices });
        let listener = Task::spawn(Arc::clone(&router).serve(socket));
        Ok(Some(Self { router, _listener: listener, _bundles: bundles }))
    }

    /// Returns the password with which the command uses this proxy.
    pub fn password(&self) -> Secret<String> {
        self.router.entrance.password.clone()
    }

    /// Makes further requests use another login.
    pub fn switch_to(&self, upstream: Upstream) {
        self.router.relay.switch_to(upstream);
    }
}

fn listen() -> std::io::Result<TcpListener> {
    let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket)
}
