use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

const NOON_MS: u64 = 1_800_000_000_000;
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const VOTERS: [u64; 3] = [1, 2, 3];

/// A clock whose surroundings the test sets.
struct World {
    clock: ClusterClock,
    wall: Arc<AtomicU64>,
    /// Milliseconds.
    steady: Arc<AtomicU64>,
}

impl World {
    fn at(wall_ms: u64) -> Self {
        let (wall, steady) = (Arc::new(AtomicU64::new(wall_ms)), Arc::new(AtomicU64::new(0)));
        let (read_wall, read_steady) = (wall.clone(), steady.clone());
        let clock = ClusterClock::new(
            Arc::new(move || read_wall.load(Ordering::Relaxed)),
            Arc::new(move || Duration::from_millis(read_steady.load(Ordering::Relaxed))),
        );
        Self { clock, wall, steady }
    }

    fn limited(wall_ms: u64, applies_at_start: bool) -> Self {
        let world = Self::at(wall_ms);
        Self {
            clock: world.clock.with_limit(Some(JumpLimit { max_ms: 3 * DAY_MS, applies_at_start })),
            ..world
        }
    }

    /// All clocks agree, and are compared for so many minutes.
    fn run(&self, minutes: u64) {
        for _ in 0..minutes {
            self.pass(60_000);
            self.compare(self.clock.wall_ms());
        }
    }

    fn pass(&self, ms: u64) {
        self.wall.fetch_add(ms, Ordering::Relaxed);
        self.steady.fetch_add(ms, Ordering::Relaxed);
    }

    fn hear(&self, node_id: u64, wall_ms: u64) {
        self.clock.hear(node_id, wall_ms);
    }

    /// All other clocks say this.
    fn compare(&self, others_ms: u64) -> Offsets {
        self.hear(2, others_ms);
        self.hear(3, others_ms);
        self.clock.compare(1, &VOTERS).unwrap()
    }
}

#[test]
fn a_first_leader_takes_the_wall_clock() {
    assert_eq!(World::at(NOON_MS).clock.lead_ms(0), NOON_MS);
}

#[test]
fn a_wall_clock_an_hour_off_changes_nothing_once_a_leader_was_heard() {
    for wall_ms in [NOON_MS + HOUR_MS, NOON_MS - HOUR_MS] {
        let world = World::at(wall_ms);
        world.clock.observe(NOON_MS);
        world.pass(7);
        assert_eq!(world.clock.lead_ms(NOON_MS), NOON_MS + 7);
    }
}

#[test]
fn only_a_time_that_came_from_a_leader_is_told_to_others() {
    let world = World::at(NOON_MS + HOUR_MS);
    world.clock.now_ms(NOON_MS);
    assert_eq!(world.clock.led_ms(), None);
    world.clock.observe(NOON_MS);
    assert_eq!(world.clock.led_ms(), Some(NOON_MS));
}

#[test]
fn setting_the_wall_clock_while_leading_changes_nothing() {
    let world = World::at(NOON_MS);
    world.clock.lead_ms(0);
    world.wall.store(NOON_MS + DAY_MS, Ordering::Relaxed);
    assert_eq!(world.clock.lead_ms(0), NOON_MS);
    assert_eq!(world.compare(NOON_MS), Offsets { wall_ms: DAY_MS.cast_signed(), cluster_ms: 0 });
    assert_eq!(world.clock.lead_ms(0), NOON_MS);
}

#[test]
fn a_follower_that_only_looks_still_follows_the_leader_later() {
    let world = World::at(NOON_MS + HOUR_MS);
    assert_eq!(world.clock.now_ms(0), NOON_MS + HOUR_MS);
    world.clock.observe(NOON_MS);
    assert_eq!(world.clock.now_ms(0), NOON_MS);
}

#[test]
fn time_runs_on_however_often_it_is_asked_and_never_backwards() {
    let steady_us = Arc::new(AtomicU64::new(0));
    let read_us = steady_us.clone();
    let clock = ClusterClock::new(
        Arc::new(|| NOON_MS),
        Arc::new(move || Duration::from_micros(read_us.load(Ordering::Relaxed))),
    );
    for passed_us in (0..=30_000).step_by(300) {
        steady_us.store(passed_us, Ordering::Relaxed);
        assert_eq!(clock.lead_ms(0), NOON_MS + passed_us / 1_000);
    }
    let world = World::at(NOON_MS - HOUR_MS);
    assert_eq!(world.clock.lead_ms(NOON_MS), NOON_MS);
    world.clock.observe(NOON_MS - HOUR_MS);
    assert_eq!(world.clock.lead_ms(0), NOON_MS);
}

#[test]
fn the_boot_clock_runs() {
    let (clock, pause) = (boot_clock(), Duration::from_millis(30));
    let began = clock();
    std::thread::sleep(pause);
    assert!(clock() >= began + pause);
}

#[test]
fn after_a_stop_of_all_one_wrong_clock_does_not_push_time_ahead() {
    // The leader's own clock, or that of the node that votes for it.
    for (own_ms, voter_ms) in [(NOON_MS + DAY_MS, NOON_MS), (NOON_MS, NOON_MS + DAY_MS)] {
        let world = World::at(own_ms);
        world.hear(2, voter_ms);
        assert_eq!(world.clock.lead_ms(NOON_MS - HOUR_MS), NOON_MS);
    }
    // Behind, it costs a moment: time is set as soon as it is certain which clocks are right.
    let world = World::at(NOON_MS);
    world.hear(2, NOON_MS - DAY_MS);
    assert_eq!(world.clock.lead_ms(NOON_MS - HOUR_MS), NOON_MS - HOUR_MS);
    for _ in 0..=2 {
        world.hear(3, world.clock.wall_ms());
        assert!(world.clock.compare(1, &VOTERS).is_some());
        world.pass(5_000);
    }
    assert_eq!(world.clock.lead_ms(0), NOON_MS + 15_000);
}

#[test]
fn time_that_is_ahead_runs_slower_until_it_is_right_and_never_backwards() {
    let world = World::at(NOON_MS);
    world.clock.observe(NOON_MS + HOUR_MS);
    let (mut last_ms, mut steps) = (0, 0);
    while world.compare(world.clock.wall_ms()).cluster_ms != 0 {
        for _ in 0..5 {
            let now_ms = world.clock.lead_ms(0);
            assert!(now_ms >= last_ms, "time ran backwards");
            last_ms = now_ms;
            // Timestamps of others are judged rightly at once.
            assert_eq!(world.clock.agreed_ms(now_ms), world.clock.wall_ms());
            world.pass(1_000);
        }
        steps += 1;
        assert!(steps < 10_000, "it never became right");
    }
    // A fifth slower: five hours.
    assert!((3_500..3_700).contains(&steps), "{steps}");
    world.pass(MINUTE_MS);
    assert_eq!(world.clock.lead_ms(0), world.clock.wall_ms());
}

#[test]
fn time_that_is_behind_is_set_once_clocks_have_agreed_for_a_while() {
    let world = World::at(NOON_MS);
    world.clock.observe(NOON_MS - HOUR_MS);
    assert_eq!(world.compare(NOON_MS).cluster_ms, -HOUR_MS.cast_signed());
    assert_eq!(world.clock.agreed_ms(0), NOON_MS);
    world.pass(11_000);
    assert_eq!(world.compare(NOON_MS + 11_000).cluster_ms, 0);
    assert_eq!(world.clock.lead_ms(0), NOON_MS + 11_000);
    // A node that is alone may have had its clock set by mistake, so that takes longer.
    let alone = World::at(NOON_MS);
    alone.clock.lead_ms(0);
    alone.wall.fetch_add(DAY_MS, Ordering::Relaxed);
    for expected in [-DAY_MS.cast_signed(), -DAY_MS.cast_signed(), 0] {
        assert_eq!(alone.clock.compare(1, &[1]).unwrap().cluster_ms, expected);
        alone.pass(3 * MINUTE_MS);
    }
}

#[test]
fn a_suspended_machine_does_not_lose_time() {
    let world = World::at(NOON_MS);
    world.clock.lead_ms(0);
    // Both go on; the runtime's clock, which is not asked here, stands still.
    world.pass(DAY_MS);
    assert_eq!(world.clock.lead_ms(0), NOON_MS + DAY_MS);
}

#[test]
fn a_member_that_does_not_tell_or_told_long_ago_does_not_count() {
    let world = World::at(NOON_MS);
    world.hear(2, 0);
    assert_eq!(world.clock.compare(1, &VOTERS), None);
    world.hear(2, NOON_MS);
    assert!(world.clock.compare(1, &VOTERS).is_some());
    world.pass(HOUR_MS);
    assert_eq!(world.clock.compare(1, &VOTERS), None);
}

#[test]
fn a_cold_start_beyond_the_limit_goes_on_from_the_state_until_it_is_accepted() {
    let year_ms = 365 * DAY_MS;
    assert_eq!(World::limited(NOON_MS + DAY_MS, true).clock.lead_ms(NOON_MS), NOON_MS + DAY_MS);
    assert_eq!(World::limited(NOON_MS + year_ms, false).clock.lead_ms(NOON_MS), NOON_MS + year_ms);

    let world = World::limited(NOON_MS + year_ms, true);
    assert_eq!(world.clock.lead_ms(NOON_MS), NOON_MS);
    assert_eq!(world.clock.excessive_jump_ms(NOON_MS), Some(year_ms));
    world.run(60);
    assert_eq!(world.clock.lead_ms(NOON_MS), NOON_MS + HOUR_MS);
    assert_eq!(world.clock.accept_jump(NOON_MS), year_ms);
    assert_eq!(world.clock.lead_ms(NOON_MS), world.clock.wall_ms());
    assert_eq!(world.clock.unaccepted_jump_ms(NOON_MS), None);
}

#[test]
fn a_jump_of_running_clocks_is_ignored_at_first() {
    for (jump_ms, excess_ms) in [(DAY_MS, None), (60 * DAY_MS, Some(60 * DAY_MS))] {
        let world = World::limited(NOON_MS, true);
        world.clock.lead_ms(NOON_MS);
        world.run(1);
        world.wall.fetch_add(jump_ms, Ordering::Relaxed);
        world.run(4);
        let now_ms = NOON_MS + 5 * 60_000;
        assert_eq!((world.clock.lead_ms(0), world.clock.agreed_ms(now_ms)), (now_ms, now_ms));
        assert_eq!(
            (world.clock.unaccepted_jump_ms(0), world.clock.excessive_jump_ms(0)),
            (Some(jump_ms), None)
        );
        world.run(1);
        assert_eq!(world.clock.excessive_jump_ms(0), excess_ms);
        assert_eq!(world.clock.lead_ms(0) + excess_ms.unwrap_or(0), world.clock.wall_ms());
    }
}

#[test]
fn clocks_that_were_just_set_right_are_not_accepted_as_they_were() {
    let world = World::limited(NOON_MS + 60 * DAY_MS, true);
    world.clock.lead_ms(NOON_MS);
    world.run(1);
    world.wall.fetch_sub(60 * DAY_MS, Ordering::Relaxed);
    assert_eq!(world.clock.accept_jump(NOON_MS), 0);
}
