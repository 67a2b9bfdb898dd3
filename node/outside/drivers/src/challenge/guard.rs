//! Decides which addresses the validation of a challenge may connect to. Private ranges are allowed, because
//! an internal CA serves them.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use conclave_kernel::external_call::challenge::Probe;
use ipnet::IpNet;

/// The ranges that are closed by default: this machine, link-local and multicast addresses, and the clouds'
/// metadata services outside the link-local range.
static LOCAL: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 224.0.0.0/4 255.255.255.255/32 ::/96 fe80::/10 ff00::/8 \
     100.100.100.200/32 168.63.129.16/32 fd00:ec2::/32 fd20:ce::254/128"
        .split_whitespace()
        .map(|range| range.parse().expect("these are networks"))
        .collect()
});
/// The first 96 bits of NAT64 addresses (RFC 6052). A gateway translates such an address to the IPv4 address in
/// its last 32 bits.
const NAT64: u128 = 0x0064_ff9b_0000_0000_0000_0000;

/// Whether the probe may connect to `address`.
pub fn allows(probe: &Probe, address: IpAddr) -> bool {
    // An IPv6 address that stands for an IPv4 address is checked as that address.
    let address = match address.to_canonical() {
        IpAddr::V6(v6) if v6.to_bits() >> 32 == NAT64 => Ipv4Addr::from_bits(v6.to_bits() as u32).into(),
        address => address,
    };

    let has_address = |range: &&IpNet| range.contains(&address);
    let mut permitting = probe.permitted.iter().filter(has_address);
    let is_permitted = match LOCAL.iter().find(has_address) {
        // An address in one of the `LOCAL` ranges is allowed only by a permitted range that lies inside that
        // local range. So permitting `0.0.0.0/0` does not open this machine.
        Some(local) => permitting.any(|range| local.contains(range)),
        None => probe.permitted.is_empty() || permitting.next().is_some(),
    };
    let is_excluded = probe.excluded.iter().any(|range| range.contains(&address));
    is_permitted && !is_excluded
}

#[cfg(test)]
mod tests {
    use conclave_kernel::external_call::challenge::ChallengeType;

    use super::*;

    /// Those of `addresses` that are allowed.
    fn allowed(permitted: &str, excluded: &str, addresses: &str) -> String {
        let [permitted, excluded] = [permitted, excluded]
            .map(|ranges| ranges.split_whitespace().map(|range| range.parse().unwrap()).collect());
        let probe = Probe {
            challenge_type: ChallengeType::Http,
            resolver: None,
            permitted,
            excluded,
            is_for_stranger: true,
        };
        let passed = addresses.split_whitespace().filter(|address| allows(&probe, address.parse().unwrap()));
        passed.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn local_addresses_are_refused_in_any_spelling_unless_they_are_named() {
        let local = "127.0.0.1 127.9.9.9 0.0.0.0 169.254.7.7 224.0.0.1 255.255.255.255 :: ::1 fe80::1 ff02::1 \
                     ::ffff:127.0.0.1 ::ffff:169.254.7.7 ::127.0.0.1 64:ff9b::169.254.7.7 fd00:ec2::7";
        assert_eq!(allowed("", "", local), "");
        assert_eq!(allowed("0.0.0.0/0 ::/0", "", local), "");
        assert_eq!(allowed("127.0.0.1/32 ::1/128", "", local), "127.0.0.1 ::1 ::ffff:127.0.0.1");
        let others = "10.0.0.1 192.168.1.1 192.0.2.1 fd00::1 64:ff9b::192.0.2.1";
        assert_eq!(allowed("", "", others), others);
    }

    #[test]
    fn an_excluded_range_wins_over_a_permitted_one() {
        let addresses = "10.0.0.1 10.1.0.1 ::ffff:10.1.0.1 192.0.2.1";
        assert_eq!(allowed("10.0.0.0/8", "10.1.0.0/16", addresses), "10.0.0.1");
        assert_eq!(allowed("", "10.1.0.0/16", addresses), "10.0.0.1 192.0.2.1");
    }
}
