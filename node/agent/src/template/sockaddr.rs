//! `sockaddr`: the addresses of this machine, chosen as by the library go-sockaddr.

use std::net::IpAddr;

use gotmpl::Value;
use if_addrs::IfAddr;
use ipnet::IpNet;

use super::plain::{FuncResult, exec_error, regex, text};

/// Networks of RFC 6890 whose packets no router passes on.
const NOT_FORWARDED: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 \
    203.0.113.0/24 240.0.0.0/4 ::/127 ::ffff:0:0/96 2001:db8::/32 2001:10::/28 fe80::/10";
/// Its other networks.
const PRIVATE: &str = "10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 \
    64:ff9b::/96 100::/64 2001::/23 2002::/16 fc00::/7";

struct Address {
    interface: String,
    ip: IpAddr,
    prefix_length: u8,
}

impl Address {
    fn is_in(&self, networks: &str) -> bool {
        networks.split(' ').flat_map(str::parse::<IpNet>).any(|network| network.contains(&self.ip))
    }
}

pub fn sockaddr(args: &[Value]) -> FuncResult {
    let interfaces =
        if_addrs::get_if_addrs().map_err(|_| exec_error("the network interfaces cannot be read"))?;
    let addresses = interfaces.into_iter().map(|interface| {
        let prefix_length = match &interface.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        };
        Address { ip: interface.ip(), interface: interface.name, prefix_length }
    });
    let query = args.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    choose(query.trim(), addresses.collect(), &default_interface().unwrap_or_default())
}

/// The interface of the default route.
fn default_interface() -> Option<String> {
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;
    let mut routes = routes.lines().filter_map(|route| route.split_once('\t'));
    routes.find(|(_, rest)| rest.starts_with("00000000")).map(|(name, _)| name.to_owned())
}

fn choose(query: &str, mut addresses: Vec<Address>, default_interface: &str) -> FuncResult {
    let (function, argument) = query.split_once(' ').unwrap_or((query, ""));
    let pattern = argument.trim().trim_matches(['"', '`']);
    let wants_all = function.ends_with('s');
    addresses.sort_by_key(|address| (address.ip.is_ipv6(), address.prefix_length));
    match function.strip_suffix('s').unwrap_or(function) {
        kind @ ("GetPrivateIP" | "GetPublicIP") if pattern.is_empty() => {
            let is_private = kind == "GetPrivateIP";
            addresses.retain(|address| !address.is_in(NOT_FORWARDED) && address.is_in(PRIVATE) == is_private);
            if !wants_all {
                addresses.sort_by_key(|address| address.interface != default_interface);
            }
        }
        "GetInterfaceIP" if !pattern.is_empty() && !pattern.contains(['"', '`']) => {
            let name = regex(pattern)?;
            addresses.retain(|address| {
                name.is_match(&address.interface) && (wants_all || !address.is_in(NOT_FORWARDED))
            });
        }
        _ => {
            return Err(exec_error(
                "sockaddr takes GetPrivateIP(s), GetPublicIP(s) or GetInterfaceIP(s) \"NAME\"",
            ));
        }
    }
    if !wants_all {
        addresses.truncate(1);
    }
    Ok(text(addresses.iter().map(|address| address.ip.to_string()).collect::<Vec<_>>().join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_chosen_by_their_network_and_interface() {
        let chosen = |query| {
            let all = [
                ("lo", "127.0.0.1/8"),
                ("eth0", "fd00::1/64"),
                ("eth0", "10.1.1.1/24"),
                ("docker0", "172.17.0.1/16"),
                ("eth1", "11.0.0.1/24"),
            ];
            let address = |(name, network): (&str, &str)| {
                let network: IpNet = network.parse().unwrap();
                Address {
                    interface: name.to_owned(),
                    ip: network.addr(),
                    prefix_length: network.prefix_len(),
                }
            };
            choose(query, all.map(address).into(), "eth0").map(|chosen| chosen.to_string())
        };
        for (query, expected) in [
            ("GetPrivateIP", "10.1.1.1"),
            ("GetPrivateIPs", "172.17.0.1 10.1.1.1 fd00::1"),
            ("GetPublicIP", "11.0.0.1"),
            ("GetInterfaceIP \"lo\"", ""),
            ("GetInterfaceIPs \"^eth0$\"", "10.1.1.1 fd00::1"),
        ] {
            assert_eq!(chosen(query).unwrap(), expected, "{query}");
        }
        assert!(chosen("GetAllInterfaces | attr \"address\"").is_err());
    }
}
