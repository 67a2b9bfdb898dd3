//! Addresses as Vault's configurations write them: with host names, and with the common templates of go-sockaddr, such
//! as `{{ GetPrivateIP }}:8200`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;

use conclave_runtime::sockaddr::{Interface, SUPPORTED, evaluate, example_interfaces, interfaces};

/// The machine's network, in which templates and host names are looked up.
#[derive(Clone, Copy)]
pub struct Network {
    interfaces: fn() -> Vec<Interface>,
    resolve: fn(&str) -> Option<SocketAddr>,
    has_ipv6: fn() -> bool,
}

impl Default for Network {
    fn default() -> Self {
        Self::REAL
    }
}

impl Network {
    pub const REAL: Self = Self {
        // If the interfaces cannot be listed, a template yields no address and is refused.
        interfaces: || interfaces().unwrap_or_default(),
        // As in Go, a name resolves to its first IPv4 address, if it has one.
        resolve: |name| name.to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6),
        has_ipv6: || Path::new("/proc/net/if_inet6").exists(),
    };

    /// A made-up network, for checking a configuration without any real lookup.
    pub const EXAMPLE: Self = Self {
        interfaces: example_interfaces,
        resolve: |name| Some((Ipv4Addr::LOCALHOST, name.strip_prefix("localhost:")?.parse().ok()?).into()),
        has_ipv6: || true,
    };

    /// Parses an address to listen on. No error message quotes `text`.
    pub fn listen_address(self, text: &str) -> Result<SocketAddr, &'static str> {
        let text = self.expand(text.trim())?;
        let text = if text.starts_with(':') { format!("[::]{text}") } else { text };
        let address = text.parse().ok().or_else(|| (self.resolve)(&text));
        let mut address: SocketAddr =
            address.ok_or("it must be an address or a known host name, with a port")?;

        // In Vault, as in any Go program, `[::]` means all addresses even on a machine without IPv6.
        if address.ip().is_unspecified() && !(self.has_ipv6)() {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        Ok(address)
    }

    /// Replaces each template in `text` by the address that it yields.
    pub fn expand(self, mut text: &str) -> Result<String, &'static str> {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once("{{") {
            let (template, after) = rest.split_once("}}").ok_or(SUPPORTED)?;
            expanded.push_str(before);
            expanded.push_str(&match self.evaluate(template.trim_matches('-'))? {
                IpAddr::V6(address) if !before.ends_with('[') => format!("[{address}]"),
                address => address.to_string(),
            });
            text = after;
        }
        Ok(expanded + text)
    }

    fn evaluate(self, template: &str) -> Result<IpAddr, &'static str> {
        match evaluate(template, (self.interfaces)())?[..] {
            [address] => Ok(address),
            [] => Err("no network interface of this machine fits the template"),
            _ => Err("the template must give one address, not several"),
        }
    }
}
