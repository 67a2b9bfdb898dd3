//! Counts the requests under one rule, with a token bucket for each client (the generic cell rate algorithm,
//! ITU-T I.371).

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use conclave_system::quota::Rule;
use governor::clock::{Clock as _, MonotonicClock};
use governor::middleware::StateInformationMiddleware;
use governor::nanos::Nanos;
use governor::state::StateStore;
use governor::state::keyed::{HashMapStateStore, ShrinkableKeyedStateStore};
use governor::{Quota, RateLimiter};
use parking_lot::Mutex;

use super::Allowance;

/// Maximum number of clients that a rule counts separately. Beyond it, further clients share one counter per
/// wide network, so that a client with many addresses affects only its neighbours.
const CLIENTS_MAX: usize = 65_536;
/// The most buckets for clients and wide networks together.
const BUCKETS_MAX: usize = 2 * CLIENTS_MAX;
/// Idle clients are forgotten once per this many requests.
const TIDY_INTERVAL: u64 = 4_096;
/// The key shared by all clients for which there is no room for a bucket.
const SHARED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

type Buckets = RateLimiter<IpAddr, BucketStore, MonotonicClock, StateInformationMiddleware>;

/// The states of the buckets. The counter shares this store with the limiter, so that it can see which
/// clients are known.
#[derive(Clone, Default)]
struct BucketStore(Arc<HashMapStateStore<IpAddr>>);

impl StateStore for BucketStore {
    type Key = IpAddr;

    fn measure_and_replace<T, F, E>(&self, key: &IpAddr, measure: F) -> Result<T, E>
    where
        F: Fn(Option<Nanos>) -> Result<(T, Nanos), E>,
    {
        self.0.measure_and_replace(key, measure)
    }
}

impl ShrinkableKeyedStateStore<IpAddr> for BucketStore {
    fn retain_recent(&self, drop_below: Nanos) {
        self.0.retain_recent(drop_below);
    }

    fn shrink_to_fit(&self) {
        self.0.shrink_to_fit();
    }

    fn len(&self) -> usize {
        ShrinkableKeyedStateStore::len(&*self.0)
    }

    fn is_empty(&self) -> bool {
        ShrinkableKeyedStateStore::is_empty(&*self.0)
    }
}

pub struct Counter {
    rule: Rule,
    burst: NonZeroU32,
    /// The time in which one token is refilled.
    refill: Duration,
    buckets: Buckets,
    store: BucketStore,
    /// When each blocked client was blocked. All requests of such a client are refused.
    blocked: Mutex<HashMap<IpAddr, Instant>>,
    counted: AtomicU64,
}

impl Counter {
    pub fn new(rule: Rule) -> Self {
        let burst = NonZeroU32::new(rule.burst()).unwrap_or(NonZeroU32::MIN);
        let refill = (Duration::from_secs(rule.interval_s) / burst.get()).max(Duration::from_nanos(1));
        let quota = Quota::with_period(refill).unwrap_or(Quota::per_second(burst)).allow_burst(burst);
        let store = BucketStore::default();
        let buckets = Buckets::new(quota, store.clone(), MonotonicClock);
        Self { rule, burst, refill, buckets, store, blocked: Mutex::default(), counted: AtomicU64::new(0) }
    }

    pub fn rule(&self) -> &Rule {
        &self.rule
    }

    /// Counts one request.
    ///
    /// # Errors
    /// The request is over the limit; the duration is how long to wait.
    pub fn count(&self, client: IpAddr, now: Instant) -> Result<Allowance, Duration> {
        self.tidy(now);
        let bucket_key = self.bucket_key(client);

        let block = Duration::from_secs(self.rule.block_interval_s);
        if !block.is_zero()
            && let Some(left) = self.blocked_for(client, block, now)
        {
            return Err(left);
        }

        match self.buckets.check_key(&bucket_key) {
            Ok(state) => {
                let remaining = state.remaining_burst_capacity();
                let reset = self.refill * (self.burst.get() - remaining.min(self.burst.get()));
                Ok(Allowance { limit: self.burst.get(), remaining, reset })
            }
            // A client in a shared bucket is never blocked, because others may have used the bucket up.
            Err(limited) if block.is_zero() || bucket_key != client => {
                Err(limited.wait_time_from(MonotonicClock.now()))
            }
            Err(_) => {
                self.block(client, now);
                Err(block)
            }
        }
    }

    /// Periodically forgets idle clients and expired blocks.
    fn tidy(&self, now: Instant) {
        if self.counted.fetch_add(1, Ordering::Relaxed).is_multiple_of(TIDY_INTERVAL) {
            self.buckets.retain_recent();
            let block = Duration::from_secs(self.rule.block_interval_s);
            self.blocked.lock().retain(|_, since| now.saturating_duration_since(*since) < block);
        }
    }

    /// Returns the address under which a client is counted. Once there are too many buckets, new clients share
    /// one, so that they neither fill the memory nor displace known clients.
    fn bucket_key(&self, client: IpAddr) -> IpAddr {
        let known = self.store.0.lock();
        let has_room =
            |bucket_key: &IpAddr, buckets_max| known.len() < buckets_max || known.contains_key(bucket_key);
        let wide = wide_network(client);
        if has_room(&client, CLIENTS_MAX) {
            client
        } else if has_room(&wide, BUCKETS_MAX) {
            wide
        } else {
            SHARED
        }
    }

    /// Returns how long `client` is still blocked, or `None` if it is not.
    fn blocked_for(&self, client: IpAddr, block: Duration, now: Instant) -> Option<Duration> {
        let since = *self.blocked.lock().get(&client)?;
        block.checked_sub(now.saturating_duration_since(since)).filter(|left| !left.is_zero())
    }

    fn block(&self, client: IpAddr, now: Instant) {
        let mut blocked = self.blocked.lock();
        if blocked.len() < CLIENTS_MAX {
            blocked.insert(client, now);
        }
    }
}

/// Returns roughly the network of the client's provider: a /8 of IPv4, a /32 of IPv6.
fn wide_network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(address) => Ipv4Addr::new(address.octets()[0], 0, 0, 0).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 96 << 96).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);

    fn counter(rate: f64, interval_s: u64, block_interval_s: u64) -> Counter {
        let (name, path, role) = ("r".to_owned(), String::new(), String::new());
        Counter::new(Rule { name, path, role, rate, interval_s, block_interval_s })
    }

    #[test]
    fn each_client_has_its_own_count() {
        let (counter, now) = (counter(2.0, 3_600, 0), Instant::now());
        let first = counter.count(HERE, now).unwrap();
        assert_eq!((first.limit, first.remaining), (2, 1));
        assert_eq!(first.reset, Duration::from_secs(1_800));
        assert_eq!(counter.count(HERE, now).unwrap().remaining, 0);
        let wait = counter.count(HERE, now).unwrap_err();
        assert!(wait > Duration::from_secs(1_700) && wait <= Duration::from_secs(1_800), "{wait:?}");
        assert!(counter.count(THERE, now).is_ok());
    }

    #[test]
    fn a_client_that_asked_too_often_is_blocked_for_as_long_as_the_rule_says() {
        let (counter, now) = (counter(1_000.0, 1, 60), Instant::now());
        let refused = (0..100_000).find_map(|_| counter.count(HERE, now).err());
        assert_eq!(refused, Some(Duration::from_secs(60)));
        // By then the bucket has long been full again.
        let later = now + Duration::from_secs(59);
        assert_eq!(counter.count(HERE, later).unwrap_err(), Duration::from_secs(1));
        assert!(counter.count(THERE, later).is_ok());
        std::thread::sleep(Duration::from_millis(50));
        assert!(counter.count(HERE, now + Duration::from_secs(60)).is_ok());
    }

    #[test]
    fn strangers_cannot_fill_the_memory() {
        let (counter, now) = (counter(1.0, 3_600, 3_600), Instant::now());
        for number in 0..CLIENTS_MAX as u32 + 10_000 {
            let _counted = counter.count(IpAddr::V4(Ipv4Addr::from_bits(number)), now);
        }
        assert!(counter.buckets.len() <= CLIENTS_MAX + 1);
    }

    /// A client with one IPv6 network of a customer has 65,536 of those that count as a client.
    #[test]
    fn a_client_with_many_addresses_locks_out_only_its_neighbours() {
        let (counter, now) = (counter(2.0, 3_600, 3_600), Instant::now());
        let mine = |network: u128| IpAddr::V6(Ipv6Addr::from_bits(0x2001_0db8 << 96 | network << 64));
        let known: IpAddr = "2001:db8:ffff:ffff::".parse().unwrap();
        assert!(counter.count(known, now).is_ok());
        for network in 0..CLIENTS_MAX as u128 + 10 {
            let _counted = counter.count(mine(network), now);
        }
        assert!(counter.count(known, now).is_ok(), "it has a counter of its own");
        assert!(counter.count(THERE, now).is_ok(), "it is not in that network");
        let neighbour = mine(1 << 30);
        let wait = counter.count(neighbour, now).unwrap_err();
        assert!(wait <= Duration::from_secs(1_800), "it waits for its turn, and is not blocked: {wait:?}");
    }
}
