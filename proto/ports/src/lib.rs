//! Finds unused local TCP ports for servers that are started shortly afterwards.
//!
//! `conclave dev`, the tests, the bench and chaos all choose their ports here. Asking the system for port 0 and
//! closing it again is not safe: any outgoing connection may take that port before the server opens it.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// Above the well-known ports, and below the ephemeral ports of Linux (`net.ipv4.ip_local_port_range`
/// begins at 32768): no outgoing connection takes a port before the server opens it, or while the server
/// restarts.
const RANGE: Range<u16> = 10_000..32_768;
/// Distance between the first ports of two processes with consecutive process IDs.
const STRIDE: u32 = 12;

static LOCKS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns `count` different ports that are unused now.
///
/// There is a delay between finding a free port and opening it. So this process holds the UDP port of the same number
/// as a lock until it ends. Concurrent programs start at different ports, which depend on their process IDs.
pub fn unused(count: usize) -> io::Result<Vec<u16>> {
    static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);
    let size = u32::from(RANGE.end - RANGE.start);
    let first = std::process::id().wrapping_mul(STRIDE);
    let mut ports = Vec::with_capacity(count);
    let mut refused = io::ErrorKind::AddrInUse.into();
    for _ in 0..size {
        if ports.len() == count {
            return Ok(ports);
        }
        let offset = first.wrapping_add(NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % size;
        let port = RANGE.start + u16::try_from(offset).expect("smaller than a port");
        let address = (Ipv4Addr::LOCALHOST, port);
        match UdpSocket::bind(address).and_then(|lock| TcpListener::bind(address).map(|_freed| lock)) {
            Ok(lock) => {
                LOCKS.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
                ports.push(port);
            }
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

/// Returns one unused port whose successor is unused too, for servers that open both, as OpenBao's development mode does.
pub fn unused_pair() -> io::Result<u16> {
    loop {
        let ports = unused(2)?;
        if ports[0] + 1 == ports[1] {
            return Ok(ports[0]);
        }
    }
}

/// Takes over the lock on a port that another process has chosen, so that no third one takes it while its server restarts.
pub fn lock(port: u16) -> io::Result<()> {
    let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    LOCKS.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn unused_ports_are_all_different_and_out_of_the_way_of_connections() {
        let ports = [unused(6).unwrap(), unused(6).unwrap()].concat();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 12);
        assert!(ports.iter().all(|port| RANGE.contains(port)));
        assert!(ports.iter().all(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, *port)).is_err()));
    }

    #[test]
    fn both_ports_of_a_pair_are_locked() {
        let first = unused_pair().unwrap();
        assert!(lock(first).is_err() && lock(first + 1).is_err());
    }
}
