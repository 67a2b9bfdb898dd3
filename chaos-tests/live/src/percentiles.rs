//! Summarises measured times for the report.

/// The median, the 99th percentile and the greatest, by nearest rank; zeros if there is nothing.
pub fn percentiles(values: &[u64]) -> (u64, u64, u64) {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    let rank = |percent: usize| {
        let place = (sorted.len() * percent).div_ceil(100);
        sorted.get(place.saturating_sub(1)).copied().unwrap_or(0)
    };
    (rank(50), rank(99), rank(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let values: Vec<u64> = (1..=100).rev().collect();
        assert_eq!(percentiles(&values), (50, 99, 100));
        assert_eq!(percentiles(&[]), (0, 0, 0));
    }
}
