//! Merges a backup with the present state, as a restore does before its switch.

use conclave_access::method::LoginMethods;
use conclave_kernel::backend::RecordTypes;
use conclave_kernel::crypto::testing::seeded;
use conclave_kernel::view::testing::MemoryView;
use conclave_kernel::{Barrier, Context, View};

use crate::restore::{Merger, Mode, Report};

pub fn merge(
    restored: &mut MemoryView,
    present: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
    types: RecordTypes,
    mode: Mode,
) -> Report {
    let ctx = Context { view: &*restored, barrier, now_ms, agreed_ms: now_ms, rng: &mut seeded(0) };
    let mut merger = Merger::new(&ctx, types, LoginMethods(&[]), mode, None).unwrap();
    run(&mut merger, restored, present, barrier, now_ms);
    merger.report
}

pub fn run(
    merger: &mut Merger,
    restored: &mut MemoryView,
    present: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
) {
    let mut rng = seeded(now_ms + restored.len() as u64);
    while !merger.is_done() {
        let mut ctx = Context { view: &*restored, barrier, now_ms, agreed_ms: now_ms, rng: &mut rng };
        let txn = merger.next_batch(&mut ctx, present).unwrap();
        assert!(restored.apply(&txn).is_ok());
    }
}
