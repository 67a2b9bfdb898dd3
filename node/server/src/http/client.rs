//! The address of a request's client. For requests from a trusted proxy it is the address that the proxy
//! reports, because audit records, bound addresses and rate limits must apply to the client and not to the
//! proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Once;

use hyper::HeaderMap;
use hyper::header::HeaderName;

use crate::config::listener::Proxies;
use crate::failure::Failure;

/// Each proxy appends the address of its own client.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Returns the client's address, with the port of the connection. Only `proxies` may name another address.
///
/// # Errors
/// [`Failure`]: a proxy names an invalid address, or the listener rejects such a request.
pub fn address(peer: SocketAddr, headers: &HeaderMap, proxies: &Proxies) -> Result<SocketAddr, Failure> {
    if proxies.reject_not_present && !headers.contains_key(FORWARDED_FOR) {
        return Err(Failure::invalid("this listener needs the header X-Forwarded-For: go through its proxy"));
    }
    if !is_proxy(peer.ip(), proxies) {
        if proxies.reject_not_authorized && headers.contains_key(FORWARDED_FOR) {
            return Err(Failure::invalid("this client's address may not send X-Forwarded-For"));
        }
        if proxies.trusted.is_empty() && headers.contains_key(FORWARDED_FOR) {
            warn_of_untrusted_proxy(peer.ip());
        }
        return Ok(peer);
    }

    let mut hops = 0;
    let mut client = peer.ip().to_canonical();
    // Read from the end: the first address that is not a proxy's is the client's. Anything before it was sent
    // by the client itself and cannot be trusted.
    for header in headers.get_all(FORWARDED_FOR).iter().rev() {
        for named in header.to_str().map_err(|_| unreadable())?.rsplit(',') {
            client = parse(named.trim()).ok_or_else(unreadable)?;
            let is_client = match proxies.hop_skips {
                Some(skips) => hops == skips,
                None => !is_proxy(client, proxies),
            };
            if is_client {
                return Ok(SocketAddr::new(client, peer.port()));
            }
            hops += 1;
        }
    }

    if proxies.hop_skips.is_some() && hops > 0 {
        return Err(Failure::invalid(
            "X-Forwarded-For has fewer addresses than x_forwarded_for_hop_skips needs",
        ));
    }
    Ok(SocketAddr::new(client, peer.port()))
}

/// Warns that `X-Forwarded-For` is ignored. It warns only once, since any client can send the header.
fn warn_of_untrusted_proxy(sender: IpAddr) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            %sender,
            "X-Forwarded-For is ignored, because no proxy is trusted. If the sender is your load balancer, add it to \
             trusted_proxies (in HCL: x_forwarded_for_authorized_addrs): until then, its clients share one address in \
             rate limits, address bindings and the audit log"
        );
    });
}

/// Whether this is the address of a trusted proxy.
pub fn is_proxy(address: IpAddr, proxies: &Proxies) -> bool {
    let address = address.to_canonical();
    proxies.trusted.iter().any(|network| network.contains(&address))
}

/// Parses an address in `X-Forwarded-For`, to which some proxies add the port.
fn parse(named: &str) -> Option<IpAddr> {
    let address = named.parse().or_else(|_| named.parse::<SocketAddr>().map(|address| address.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

fn unreadable() -> Failure {
    Failure::invalid("X-Forwarded-For contains an invalid address: check the proxy's configuration")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(peer: &str, forwarded: &[&str], proxies: &[&str]) -> Option<String> {
        let trusted = proxies.iter().map(|proxies| proxies.parse().unwrap()).collect();
        client_of(peer, forwarded, &Proxies { trusted, ..Proxies::default() })
    }

    fn client_of(peer: &str, forwarded: &[&str], proxies: &Proxies) -> Option<String> {
        let headers = forwarded.iter().map(|value| (FORWARDED_FOR, value.parse().unwrap())).collect();
        let peer = SocketAddr::new(peer.parse().unwrap(), 7);
        address(peer, &headers, proxies).ok().map(|client| client.ip().to_string())
    }

    #[test]
    fn a_listener_may_count_hops_and_reject_those_who_go_around_its_proxy() {
        let trusted = vec!["10.0.0.0/8".parse().unwrap()];
        let lenient = Proxies { trusted, hop_skips: Some(1), ..Proxies::default() };
        let strict = Proxies { reject_not_authorized: true, reject_not_present: true, ..lenient.clone() };
        for (peer, forwarded, by_lenient, by_strict) in [
            ("10.0.0.1", &["192.0.2.9, 10.0.0.3", "192.0.2.2"][..], Some("10.0.0.3"), Some("10.0.0.3")),
            ("10.0.0.1", &["192.0.2.2"], None, None),
            ("10.0.0.1", &[], Some("10.0.0.1"), None),
            ("192.0.2.1", &["10.0.0.3, 10.0.0.2"], Some("192.0.2.1"), None),
        ] {
            assert_eq!(client_of(peer, forwarded, &lenient).as_deref(), by_lenient, "{peer} {forwarded:?}");
            assert_eq!(client_of(peer, forwarded, &strict).as_deref(), by_strict, "{peer} {forwarded:?}");
        }
    }

    #[test]
    fn the_word_of_a_stranger_counts_for_nothing() {
        for proxies in [&[][..], &["10.0.0.0/8"]] {
            assert_eq!(client("192.0.2.1", &["198.51.100.1"], proxies).as_deref(), Some("192.0.2.1"));
            assert_eq!(client("192.0.2.1", &["nonsense"], proxies).as_deref(), Some("192.0.2.1"));
        }
    }

    #[test]
    fn a_proxy_tells_who_asked_it() {
        let proxies = ["10.0.0.0/8", "fd00::/8"];
        for (forwarded, expected) in [
            (&["192.0.2.1"][..], "192.0.2.1"),
            // The entry that the client itself has sent stands before it.
            (&["127.0.0.1, 192.0.2.1"], "192.0.2.1"),
            (&["127.0.0.1", "192.0.2.1,10.0.0.2"], "192.0.2.1"),
            (&["nonsense, 192.0.2.1, fd00::1"], "192.0.2.1"),
            (&["192.0.2.1:4711"], "192.0.2.1"),
            (&["[2001:db8::1]:4711"], "2001:db8::1"),
            (&["::ffff:192.0.2.1"], "192.0.2.1"),
            // It asks for itself, or for another proxy.
            (&[], "10.0.0.1"),
            (&["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
        ] {
            assert_eq!(client("10.0.0.1", forwarded, &proxies).as_deref(), Some(expected), "{forwarded:?}");
        }
        assert_eq!(client("::ffff:10.0.0.1", &["192.0.2.1"], &proxies).as_deref(), Some("192.0.2.1"));
        for unreadable in ["", "unknown", "192.0.2.1, ", "192.0.2.300", "192.0.2.1 192.0.2.2"] {
            assert_eq!(client("10.0.0.1", &[unreadable], &proxies), None, "{unreadable}");
        }
    }
}
