//! Classifies the addresses of servers that somebody other than an administrator has chosen.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use ipnet::IpNet;

/// This machine, link-local and multicast addresses, and the clouds' metadata services outside the link-local range.
static LOCAL: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    parse(
        "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 224.0.0.0/4 255.255.255.255/32 ::/96 fe80::/10 ff00::/8 \
         100.100.100.200/32 168.63.129.16/32 fd00:ec2::/32 fd20:ce::254/128",
    )
});
/// The other ranges that are not routed on the internet, and those of tunnels that embed an IPv4 address.
static PRIVATE: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    parse(
        "10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 \
         198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 \
         ::/3 4000::/2 8000::/1 2001::/23 2001:db8::/32 2002::/16 3fff::/20",
    )
});
/// The first 96 bits of NAT64 addresses (RFC 6052). A gateway translates such an address to the IPv4 address in
/// its last 32 bits.
const NAT64: u128 = 0x0064_ff9b_0000_0000_0000_0000;

fn parse(ranges: &str) -> Vec<IpNet> {
    ranges.split_whitespace().map(|range| range.parse().expect("these are networks")).collect()
}

/// Returns the IPv4 address that an IPv6 address stands for, or else the address itself. The other functions
/// here take only its results.
pub fn canonical(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if v6.to_bits() >> 32 == NAT64 => Ipv4Addr::from_bits(v6.to_bits() as u32).into(),
        address => address,
    }
}

/// Returns the range of `address` if it belongs to this machine, its link or its metadata service.
pub fn local_range(address: IpAddr) -> Option<IpNet> {
    LOCAL.iter().find(|range| range.contains(&address)).copied()
}

pub fn is_public(address: IpAddr) -> bool {
    !LOCAL.iter().chain(&*PRIVATE).any(|range| range.contains(&address))
}
