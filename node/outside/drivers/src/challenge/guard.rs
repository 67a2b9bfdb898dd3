//! Decides which addresses the validation of a challenge may connect to. Private ranges are allowed, because
//! an internal CA serves them.

use std::net::IpAddr;

use conclave_kernel::external_call::challenge::Probe;
use conclave_kernel::external_call::networks::{canonical, local_range};

/// Whether the probe may connect to `address`.
pub fn allows(probe: &Probe, address: IpAddr) -> bool {
    let address = canonical(address);
    let mut permitting = probe.permitted.iter().filter(|range| range.contains(&address));
    let is_permitted = match local_range(address) {
        // An address in a local range is allowed only by a permitted range that lies inside that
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
