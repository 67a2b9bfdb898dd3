//! A device soon sees each record that it is offered, by any thread and whatever that thread does next.

use std::path::Path;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

use super::tests::{PATIENCE, file_device, open, record, record_one, unsynced_file_device, whole};
use super::*;

const THREADS: usize = 4;
const TASKS: usize = 12;
const RECORDS: usize = 150;

fn runtime(tells_when_idle: bool, threads: usize) -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).enable_all();
    if tells_when_idle {
        builder.on_thread_park(before_sleep);
    }
    builder.build().unwrap()
}

/// An audit log whose device tells on this runtime which records it has taken.
fn open_on(runtime: &Runtime, folder: &Path, device: DeviceSettings) -> Arc<AuditLog> {
    let _inside = runtime.enter();
    open(folder, vec![device])
}

#[test]
fn nothing_is_left_lying_by_threads_that_tell_when_they_sleep_and_by_others() {
    all_records_are_written_in_one_chain(file_device("a"));
}

#[test]
fn nothing_is_left_lying_while_requests_and_the_device_take_turns_in_writing() {
    all_records_are_written_in_one_chain(unsynced_file_device("a"));
}

fn all_records_are_written_in_one_chain(device: DeviceSettings) {
    let folder = tempfile::tempdir().unwrap();
    let runtimes = [runtime(true, THREADS), runtime(false, THREADS)];
    let audit_log = open_on(&runtimes[0], folder.path(), device);
    let began = Instant::now();
    let mut tasks = Vec::new();
    for (runtime, first) in runtimes.iter().zip([0, TASKS]) {
        for task in first..first + TASKS {
            let audit_log = Arc::clone(&audit_log);
            tasks.push(runtime.spawn(async move {
                for number in task * RECORDS..(task + 1) * RECORDS {
                    record_one(&audit_log, number).await.unwrap();
                    // Now and then the device has nothing to do for long enough to fall asleep.
                    if number.is_multiple_of(50) {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
            }));
        }
    }
    let all = futures::future::join_all(tasks);
    assert!(runtimes[0].block_on(all).iter().all(Result::is_ok));
    assert!(began.elapsed() < PATIENCE, "some records waited until somebody gave up");
    let mut numbers =
        whole(&[&folder.path().join("a.log")], audit_log.standings().first().map(|standing| &standing.head));
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..(2 * TASKS * RECORDS) as u64));
}

#[test]
fn a_thread_that_promised_to_wake_the_device_and_never_sleeps_holds_nothing_up() {
    let folder = tempfile::tempdir().unwrap();
    // The busy thread could not tell itself that its records are taken.
    let telling = runtime(true, 1);
    let audit_log = open_on(&telling, folder.path(), file_device("a"));
    let busy = async move {
        // The first one wakes the device, the next ones come while it looks by itself.
        for number in 0..20 {
            let mut taken = audit_log.configured[0].offer(record(number).into()).unwrap();
            let began = Instant::now();
            while taken.try_recv() != Ok(true) {
                assert!(began.elapsed() < PATIENCE, "the record was forgotten");
                std::hint::spin_loop();
            }
        }
    };
    let runtime = runtime(true, 1);
    runtime.block_on(runtime.spawn(busy)).unwrap();
}
