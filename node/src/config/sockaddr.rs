//! Addresses as Vault's configurations write them: with host names, and with the common templates of go-sockaddr, such
//! as `{{ GetPrivateIP }}:8200`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;

use ipnet::IpNet;
use regex::RegexBuilder;

const SUPPORTED: &str = "the template is not understood: use GetPrivateIP, GetPublicIP, GetInterfaceIP \"NAME\", or \
    GetAllInterfaces, GetPrivateInterfaces, GetPublicInterfaces or GetDefaultInterfaces with include, exclude, \
    limit and attr \"address\"";
/// Memory for the pattern of an interface's name, in bytes.
const PATTERN_BYTES_MAX: usize = 64 * 1024;

/// One address of a network interface.
struct Interface {
    name: String,
    address: IpAddr,
    is_up: bool,
    has_default_route: bool,
}

/// What addresses are looked up in.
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
        interfaces,
        // As in Go, a name stands for its first address of IPv4, if it has one.
        resolve: |name| name.to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6),
        has_ipv6: || Path::new("/proc/net/if_inet6").exists(),
    };

    /// A machine that asks nobody.
    pub const EXAMPLE: Self = Self {
        interfaces: || {
            let all = [
                ("lo", [127, 0, 0, 1]),
                ("eth1", [203, 0, 113, 7]),
                ("br0", [172, 17, 0, 1]),
                ("eth0", [10, 0, 0, 5]),
            ];
            let interface = |(name, address): (&str, [u8; 4])| Interface {
                name: name.to_owned(),
                address: address.into(),
                is_up: true,
                has_default_route: name == "eth0",
            };
            all.map(interface).into()
        },
        resolve: |name| Some((Ipv4Addr::LOCALHOST, name.strip_prefix("localhost:")?.parse().ok()?).into()),
        has_ipv6: || true,
    };

    /// An address to listen on. No error quotes the text.
    pub fn listen_address(self, text: &str) -> Result<SocketAddr, &'static str> {
        let text = self.expand(text.trim())?;
        let text = if text.starts_with(':') { format!("[::]{text}") } else { text };
        let address = text.parse().ok().or_else(|| (self.resolve)(&text));
        let mut address: SocketAddr =
            address.ok_or("it must be an address or a known host name, with a port")?;
        // Go takes `[::]` for all addresses, also on a machine without IPv6.
        if address.ip().is_unspecified() && !(self.has_ipv6)() {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        Ok(address)
    }

    /// The text with an address in the place of each template.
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
        let mut found = (self.interfaces)();
        found.sort_by_key(|interface| (!interface.has_default_route, interface.address.is_ipv6()));
        let words = words(template).ok_or(SUPPORTED)?;
        let mut is_address = false;
        for (index, step) in words.split(|word| *word == "|").enumerate() {
            match (index, step) {
                (0, ["GetAllInterfaces"]) => {}
                (0, ["GetDefaultInterfaces"]) => found.retain(|one| one.has_default_route),
                (0, ["GetPrivateIP" | "GetPrivateInterfaces"]) => {
                    found.retain(|one| one.is_forwardable() && one.is_private());
                }
                (0, ["GetPublicIP" | "GetPublicInterfaces"]) => {
                    found.retain(|one| one.is_forwardable() && !one.is_private());
                }
                (0, ["GetInterfaceIP", name]) => {
                    let is_named = selector("name", name)?;
                    found.retain(|one| one.is_forwardable() && is_named(one));
                }
                (1.., [verb @ ("include" | "exclude"), kind, value]) => {
                    let matches = selector(kind, value)?;
                    found.retain(|one| matches(one) == (*verb == "include"));
                }
                (1.., ["limit", count]) => found.truncate(count.parse().map_err(|_| SUPPORTED)?),
                (1.., ["attr", "address"]) => {}
                _ => return Err(SUPPORTED),
            }
            is_address = step[0] == "attr" || step[0].ends_with("IP");
        }
        if !is_address {
            return Err(SUPPORTED);
        }
        found.first().map(|one| one.address).ok_or("no network interface of this machine fits the template")
    }
}

impl Interface {
    fn is_forwardable(&self) -> bool {
        let is_link_local = match self.address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        self.is_up && !self.address.is_loopback() && !is_link_local
    }

    /// With the shared range 100.64.0.0/10, which pods often have.
    fn is_private(&self) -> bool {
        match self.address {
            IpAddr::V4(address) => address.is_private() || matches!(address.octets(), [100, 64..=127, ..]),
            IpAddr::V6(address) => address.is_unique_local(),
        }
    }
}

type Selector = Box<dyn Fn(&Interface) -> bool>;

fn selector(kind: &str, value: &str) -> Result<Selector, &'static str> {
    Ok(match (kind, value.to_ascii_lowercase().as_str()) {
        ("name", _) => {
            let pattern =
                RegexBuilder::new(value).size_limit(PATTERN_BYTES_MAX).build().map_err(|_| SUPPORTED)?;
            Box::new(move |one| pattern.is_match(&one.name))
        }
        ("network", _) => {
            let networks = value.split('|').map(str::parse).collect::<Result<Vec<IpNet>, _>>();
            let networks = networks.map_err(|_| SUPPORTED)?;
            Box::new(move |one| networks.iter().any(|network| network.contains(&one.address)))
        }
        ("type", "ipv4") => Box::new(|one| one.address.is_ipv4()),
        ("type", "ipv6") => Box::new(|one| one.address.is_ipv6()),
        ("flag" | "flags", "up") => Box::new(|one| one.is_up),
        ("flag" | "flags", "loopback") => Box::new(|one| one.address.is_loopback()),
        ("flag" | "flags", "forwardable" | "forwardable|up" | "up|forwardable") => {
            Box::new(Interface::is_forwardable)
        }
        _ => return Err(SUPPORTED),
    })
}

/// The words of a template, without their quotes. `None`: a quote is not closed.
fn words(template: &str) -> Option<Vec<&str>> {
    let (mut words, mut rest) = (Vec::new(), template.trim_start());
    while let Some(first) = rest.chars().next() {
        let (word, after) = match first {
            '"' | '`' => rest[1..].split_once(first)?,
            '|' => rest.split_at(1),
            _ => rest.split_at(rest.find(|c: char| c.is_whitespace() || c == '|').unwrap_or(rest.len())),
        };
        words.push(word);
        rest = after.trim_start();
    }
    Some(words)
}

fn interfaces() -> Vec<Interface> {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let has_default_route =
        |name: &str| routes.lines().any(|route| route.split_whitespace().take(2).eq([name, "00000000"]));
    let interface = |found: if_addrs::Interface| Interface {
        address: found.ip(),
        is_up: found.is_oper_up() || found.is_loopback(),
        has_default_route: has_default_route(&found.name),
        name: found.name,
    };
    if_addrs::get_if_addrs().unwrap_or_default().into_iter().map(interface).collect()
}
