//! Finds unused local TCP ports for servers that are started shortly afterwards.
//!
//! `conclave dev`, the tests, the bench and chaos all choose their ports here. Asking the system for port 0 and
//! closing it again is not safe: any outgoing connection may take that port before the server opens it.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The ports to choose from. They lie above the well-known ports, and below the ephemeral ports of Linux
/// (`net.ipv4.ip_local_port_range` begins at 32768). So no outgoing connection takes a port before the server
/// opens it, or while the server restarts.
const RANGE: Range<u16> = 10_000..32_768;
/// Distance between the first ports of two processes with consecutive process IDs.
const STRIDE: u32 = 12;
/// How long another process may hold the lock on a port that is being taken over, on a busy machine.
const TAKE_OVER_MAX: Duration = Duration::from_secs(60);

/// The UDP sockets that reserve this process's ports. They are never closed.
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
    let mut last_error = io::ErrorKind::AddrInUse.into();
    for _ in 0..size {
        if ports.len() == count {
            return Ok(ports);
        }
        let offset = first.wrapping_add(NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % size;
        let port = RANGE.start + u16::try_from(offset).expect("smaller than a port");
        match reserve(port) {
            Ok(()) => ports.push(port),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Locks a port for this process. Fails if another process has locked the port, or listens on it.
fn reserve(port: u16) -> io::Result<()> {
    let address = (Ipv4Addr::LOCALHOST, port);
    let lock = UdpSocket::bind(address)?;
    // The listener only tests the port, and is closed at once.
    drop(TcpListener::bind(address)?);
    LOCKS.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
    Ok(())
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

/// Takes over the lock on the port of `address`, such as `https://127.0.0.1:10200`, so that no other process takes the
/// port while its server restarts. The locks of `conclave dev --detach` end with that command, so its callers need this.
pub fn take_over(address: &str) -> io::Result<()> {
    let port = address.rsplit(':').next().unwrap_or_default();
    let port: u16 = port.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;

    let began = Instant::now();
    let lock = loop {
        match UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(lock) => break lock,
            Err(error) if began.elapsed() > TAKE_OVER_MAX => return Err(error),
            // A process that looks for ports holds the lock for a moment, until it finds the port in use.
            Err(_) => std::thread::sleep(Duration::from_millis(1)),
        }
    };

    LOCKS.lock().unwrap_or_else(PoisonError::into_inner).push(lock);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn is_locked(port: u16) -> bool {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_err()
    }

    #[test]
    fn unused_ports_are_all_different_and_out_of_the_way_of_connections() {
        let ports = [unused(6).unwrap(), unused(6).unwrap()].concat();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 12);
        assert!(ports.iter().all(|port| RANGE.contains(port)));
        assert!(ports.iter().all(|port| is_locked(*port)));
    }

    #[test]
    fn both_ports_of_a_pair_are_locked() {
        let first = unused_pair().unwrap();
        assert!(is_locked(first) && is_locked(first + 1));
    }

    #[test]
    fn a_lock_is_taken_over_once_its_holder_lets_go() {
        let holder = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = holder.local_addr().unwrap();
        let releasing = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(20));
            drop(holder);
        });

        take_over(&format!("https://{address}")).unwrap();
        releasing.join().unwrap();
        assert!(is_locked(address.port()));
    }
}
