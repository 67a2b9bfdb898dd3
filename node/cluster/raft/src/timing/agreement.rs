//! The time that the wall clocks of most members agree on.

/// Clocks agree if they are at most this far apart, in milliseconds. Machines that follow a time server differ
/// by less, and people who compare dates do not notice such a difference.
const TOLERANCE_MS: u64 = 5_000;

/// The time that clocks agree on, and how many do.
#[derive(Debug, PartialEq, Eq)]
pub struct Agreement {
    pub time_ms: u64,
    pub clocks: usize,
}

/// Returns the time that a majority of `members` agrees on, judging by the known `clocks`. It is the median
/// of the majority whose clocks are closest together.
pub fn agreement(mut clocks: Vec<u64>, members: usize) -> Option<Agreement> {
    clocks.sort_unstable();
    let majority = members / 2 + 1;
    let spread = |together: &[u64]| together[majority - 1] - together[0];
    let closest = clocks.windows(majority).min_by_key(|together| spread(together))?;
    if spread(closest) > TOLERANCE_MS {
        return None;
    }
    Some(Agreement { time_ms: closest[majority / 2], clocks: majority })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    fn agreed(clocks: &[u64], members: usize) -> Option<u64> {
        agreement(clocks.to_vec(), members).map(|agreement| agreement.time_ms)
    }

    #[test]
    fn most_members_decide_and_a_wrong_clock_does_not() {
        for wrong in [NOON_MS - DAY_MS, NOON_MS + DAY_MS, NOON_MS + 2 * TOLERANCE_MS, 0, u64::MAX] {
            let time_ms = agreed(&[wrong, NOON_MS + 1, NOON_MS], 3).unwrap();
            assert!(time_ms.abs_diff(NOON_MS) <= 1, "{time_ms}");
        }
        assert_eq!(agreed(&[NOON_MS], 1), Some(NOON_MS));
        assert_eq!(agreed(&[0, DAY_MS, NOON_MS, NOON_MS, NOON_MS], 5), Some(NOON_MS));
    }

    #[test]
    fn too_few_clocks_or_clocks_that_differ_agree_on_nothing() {
        assert_eq!(agreed(&[NOON_MS], 3), None);
        assert_eq!(agreed(&[NOON_MS, NOON_MS], 4), None);
        assert_eq!(agreed(&[NOON_MS, NOON_MS + DAY_MS], 2), None);
        assert_eq!(agreed(&[NOON_MS, NOON_MS + DAY_MS, NOON_MS - DAY_MS], 3), None);
    }
}
