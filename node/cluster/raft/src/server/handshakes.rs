//! Connections to the cluster port that have not proven their identity yet.
//!
//! Anyone can open one, so they are counted separately from members' connections. When there are too many,
//! the oldest is closed, or the oldest of the same source if that source has reached its own limit. A
//! member's handshake takes milliseconds, so it succeeds even while others open any number of connections.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The most unfinished handshakes from all sources together.
const HANDSHAKES_MAX: usize = 256;
/// The most unfinished handshakes from one source address. Several members may share an address.
const HANDSHAKES_PER_SOURCE_MAX: usize = 64;

/// All unfinished handshakes, the oldest first. Cheap to clone.
#[derive(Clone, Default)]
pub struct Handshakes {
    waiting: Arc<Mutex<VecDeque<Waiting>>>,
}

struct Waiting {
    source: IpAddr,
    pushed_out: CancellationToken,
}

/// Counts as one unfinished handshake until it is dropped.
pub struct Handshake {
    all: Handshakes,
    pushed_out: CancellationToken,
}

impl Handshakes {
    /// Registers a new connection. If a limit is reached, an older handshake is pushed out.
    pub fn begin(&self, address: SocketAddr) -> Handshake {
        // Sources are networks, because one host can have 2^64 IPv6 addresses.
        let source = source_network(address.ip());
        let mut waiting = self.waiting.lock();

        let of_source = waiting.iter().filter(|waiting| waiting.source == source).count();
        let oldest = if of_source >= HANDSHAKES_PER_SOURCE_MAX {
            waiting.iter().position(|waiting| waiting.source == source)
        } else if waiting.len() >= HANDSHAKES_MAX {
            Some(0)
        } else {
            None
        };
        if let Some(oldest) = oldest.and_then(|oldest| waiting.remove(oldest)) {
            oldest.pushed_out.cancel();
        }

        let pushed_out = CancellationToken::new();
        waiting.push_back(Waiting { source, pushed_out: pushed_out.clone() });
        Handshake { all: self.clone(), pushed_out }
    }
}

impl Handshake {
    /// Waits until this handshake has to make room for a newer one.
    pub async fn pushed_out(&self) {
        self.pushed_out.cancelled().await;
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.all.waiting.lock().retain(|waiting| waiting.pushed_out != self.pushed_out);
    }
}

/// The addresses that count as one source: an IPv4 address, or an IPv6 /64.
fn source_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let mut octets = address.octets();
            octets[8..].fill(0);
            IpAddr::from(octets)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(text: &str) -> SocketAddr {
        SocketAddr::new(text.parse().unwrap(), 1)
    }

    fn is_out(handshake: &Handshake) -> bool {
        handshake.pushed_out.is_cancelled()
    }

    #[test]
    fn one_source_pushes_out_only_its_own() {
        let all = Handshakes::default();
        let member = all.begin(from("10.0.0.1"));
        let strangers: Vec<_> =
            (0..3 * HANDSHAKES_PER_SOURCE_MAX).map(|_| all.begin(from("10.0.0.9"))).collect();
        assert!(!is_out(&member));
        let left = strangers.iter().filter(|stranger| !is_out(stranger)).count();
        assert_eq!(left, HANDSHAKES_PER_SOURCE_MAX);
        assert!(!is_out(strangers.last().unwrap()), "the newest was pushed out");
    }

    #[test]
    fn many_sources_push_out_the_oldest_of_all() {
        let all = Handshakes::default();
        let strangers: Vec<_> = (0..=HANDSHAKES_MAX)
            .map(|at| all.begin(from(&format!("10.0.{}.{}", at / 200, at % 200))))
            .collect();
        assert!(is_out(&strangers[0]));
        assert!(strangers[1..].iter().all(|stranger| !is_out(stranger)));
    }

    #[test]
    fn a_finished_handshake_makes_room() {
        let all = Handshakes::default();
        let first = all.begin(from("10.0.0.9"));
        for _ in 0..2 * HANDSHAKES_MAX {
            drop(all.begin(from("10.0.0.9")));
        }
        assert!(!is_out(&first));
        drop(first);
        assert!(all.waiting.lock().is_empty());
    }

    #[test]
    fn all_addresses_of_one_network_of_version_6_are_one_source() {
        assert_eq!(
            source_network("2001:db8::1".parse().unwrap()),
            source_network("2001:db8::2:1".parse().unwrap())
        );
        assert_ne!(
            source_network("2001:db8::1".parse().unwrap()),
            source_network("2001:db8:0:1::1".parse().unwrap())
        );
        assert_eq!(
            source_network("::ffff:10.0.0.1".parse().unwrap()),
            source_network("10.0.0.1".parse().unwrap())
        );
    }
}
