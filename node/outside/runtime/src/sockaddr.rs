//! The addresses of this machine, chosen by the common expressions of go-sockaddr, such as `GetPrivateIP`. Vault has them in
//! its configuration and in the agent's templates.

use std::net::IpAddr;

use if_addrs::IfAddr;
use ipnet::IpNet;
use regex::RegexBuilder;

pub const SUPPORTED: &str = "the template is not understood: use GetPrivateIP, GetPublicIP, GetInterfaceIP \"NAME\", or \
    GetAllInterfaces, GetPrivateInterfaces, GetPublicInterfaces or GetDefaultInterfaces with include, exclude, \
    limit and attr \"address\"";
/// Maximum size of the compiled pattern for an interface's name, in bytes.
const PATTERN_BYTES_MAX: usize = 64 * 1024;
/// The loopback and link-local networks.
const LOCAL: &str = "127.0.0.0/8 169.254.0.0/16 ::1/128 fe80::/10";
/// Networks of RFC 6890 whose packets no router passes on.
const NOT_FORWARDED: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 \
    203.0.113.0/24 240.0.0.0/4 ::/127 ::ffff:0:0/96 2001:db8::/32 2001:10::/28 fe80::/10";
/// The other special-purpose networks of RFC 6890, which count as private.
const PRIVATE: &str = "10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 \
    64:ff9b::/96 100::/64 2001::/23 2002::/16 fc00::/7";

/// One address of a network interface.
pub struct Interface {
    name: String,
    address: IpAddr,
    prefix_length: u8,
    is_up: bool,
    has_default_route: bool,
}

impl Interface {
    fn is_in(&self, networks: &str) -> bool {
        networks.split(' ').flat_map(str::parse::<IpNet>).any(|network| network.contains(&self.address))
    }

    fn is_forwardable(&self) -> bool {
        !self.is_in(NOT_FORWARDED)
    }
}

/// Returns the interface addresses of this machine. The default route is known only on Linux.
pub fn interfaces() -> std::io::Result<Vec<Interface>> {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let has_default_route =
        |name: &str| routes.lines().any(|route| route.split_whitespace().take(2).eq([name, "00000000"]));
    let interface = |found: if_addrs::Interface| Interface {
        address: found.ip(),
        prefix_length: match &found.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        },
        is_up: found.is_oper_up() || found.is_loopback(),
        has_default_route: has_default_route(&found.name),
        name: found.name,
    };
    Ok(if_addrs::get_if_addrs()?.into_iter().map(interface).collect())
}

/// Returns the interface addresses of a made-up machine, for checking a configuration that is meant for
/// another machine.
pub fn example_interfaces() -> Vec<Interface> {
    let all = [
        ("lo", "127.0.0.1/8"),
        ("tun0", "198.18.0.1/30"),
        ("eth1", "11.0.0.1/24"),
        ("br0", "172.17.0.1/16"),
        ("eth0", "fd00::1/64"),
        ("eth0", "10.0.0.5/24"),
    ];
    let interface = |(name, network): (&str, &str)| {
        let network: IpNet = network.parse().expect("these are networks");
        let (address, prefix_length) = (network.addr(), network.prefix_len());
        Interface {
            name: name.to_owned(),
            address,
            prefix_length,
            is_up: true,
            has_default_route: name == "eth0",
        }
    };
    all.map(interface).into()
}

/// Evaluates an expression on the interfaces in `found`. Returns at most one address, unless the expression
/// asks for several, as `GetPrivateIPs` does.
pub fn evaluate(expression: &str, mut found: Vec<Interface>) -> Result<Vec<IpAddr>, &'static str> {
    let words = words(expression).ok_or(SUPPORTED)?;
    let source = *words.first().ok_or(SUPPORTED)?;
    let wants_all = source.ends_with("IPs");

    // As in go-sockaddr, IPv4 comes before IPv6, and larger networks come before smaller ones. The two plain
    // lists of interfaces are not sorted by size.
    let by_size = !["GetAllInterfaces", "GetDefaultInterfaces"].contains(&source);
    found.sort_by_key(|one| (one.address.is_ipv6(), by_size.then_some(one.prefix_length)));
    if !wants_all {
        found.sort_by_key(|one| (!one.is_up, !one.has_default_route));
    }

    // The first step of the pipeline selects interfaces, and the later steps narrow them down.
    let mut yields_addresses = false;
    for (index, step) in words.split(|word| *word == "|").enumerate() {
        match (index, step) {
            (0, ["GetAllInterfaces"]) => {}
            (0, ["GetDefaultInterfaces"]) => found.retain(|one| one.has_default_route),
            (0, ["GetPrivateIP" | "GetPrivateIPs" | "GetPrivateInterfaces"]) => {
                found.retain(|one| one.is_forwardable() && one.is_in(PRIVATE));
            }
            (0, ["GetPublicIP" | "GetPublicIPs" | "GetPublicInterfaces"]) => {
                found.retain(|one| one.is_forwardable() && !one.is_in(PRIVATE));
            }
            (0, ["GetInterfaceIP" | "GetInterfaceIPs", name]) => {
                let is_named = selector("name", name)?;
                found.retain(is_named);
                if !wants_all {
                    // Unlike in go-sockaddr, an address that routers do not forward is accepted if the
                    // interface has no other, because some pods have only such an address.
                    found.retain(|one| !one.is_in(LOCAL));
                    found.sort_by_key(|one| !one.is_forwardable());
                }
            }
            (1.., [verb @ ("include" | "exclude"), kind, value]) => {
                let matches = selector(kind, value)?;
                found.retain(|one| matches(one) == (*verb == "include"));
            }
            (1.., ["limit", count]) => found.truncate(count.parse().map_err(|_| SUPPORTED)?),
            (1.., ["attr", "address"]) => {}
            _ => return Err(SUPPORTED),
        }
        yields_addresses = step[0] == "attr" || step[0].contains("IP");
    }

    // The last step must yield addresses, and not interfaces.
    if !yields_addresses {
        return Err(SUPPORTED);
    }
    if !wants_all {
        found.truncate(1);
    }
    Ok(found.iter().map(|one| one.address).collect())
}

type Selector = Box<dyn Fn(&Interface) -> bool>;

/// Returns the predicate of an `include` or `exclude` step.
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
            Box::new(|one| one.is_up && one.is_forwardable())
        }
        _ => return Err(SUPPORTED),
    })
}

/// Splits a template into words, and removes their quotes. Returns `None` if a quote is not closed.
fn words(template: &str) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    let mut rest = template.trim_start();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_chosen_by_their_network_and_interface() {
        for (expression, expected) in [
            ("GetPrivateIP", "10.0.0.5"),
            ("GetPrivateIPs", "172.17.0.1 10.0.0.5 198.18.0.1 fd00::1"),
            ("GetPublicIPs", "11.0.0.1"),
            ("GetInterfaceIP \"lo\"", ""),
            ("GetInterfaceIPs \"^eth0$\"", "10.0.0.5 fd00::1"),
            ("GetAllInterfaces | include \"type\" \"IPv6\" | attr \"address\"", "fd00::1"),
        ] {
            let expected: Vec<IpAddr> =
                expected.split_whitespace().map(|text| text.parse().unwrap()).collect();
            assert_eq!(evaluate(expression, example_interfaces()), Ok(expected), "{expression}");
        }
    }
}
