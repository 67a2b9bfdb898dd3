//! Yields to other tasks in a way that is safe even if one thread of the runtime hangs.
//!
//! Tokio keeps a task that has yielded in a list of its thread, from which no other thread takes it. If that
//! thread then hangs in a write to the audit log, the task would hang with it. So tasks that answer requests
//! call this module's [`yield_now`], from which [`wake_all`] can move them to another thread.

use std::sync::LazyLock;

use tokio::sync::Notify;

use crate::per_cpu::PerCpu;

static WOKEN: LazyLock<PerCpu<Notify>> = LazyLock::new(PerCpu::default);

/// Lets other tasks run first: those that are ready, and those whose sockets are ready.
pub async fn yield_now() {
    tokio::select! {
        biased;
        () = tokio::task::yield_now() => {}
        () = WOKEN.local().notified() => {}
    }
}

/// Wakes all tasks that have yielded, so that any thread can continue them.
pub fn wake_all() {
    WOKEN.iter().for_each(Notify::notify_waiters);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_task_that_has_yielded_on_a_thread_that_hangs_goes_on_when_it_is_woken() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let ((hangs, has_hung), (release, released)) = (sync_channel(1), sync_channel::<()>(1));
        let (goes_on, has_gone_on) = sync_channel(1);
        runtime.spawn(async move {
            // A new task is the next to run on this thread.
            tokio::spawn(async move {
                hangs.send(()).unwrap();
                released.recv().ok();
            });
            yield_now().await;
            goes_on.send(()).unwrap();
        });
        has_hung.recv().unwrap();
        wake_all();
        let gone_on = has_gone_on.recv_timeout(Duration::from_secs(20));
        drop(release);
        assert!(gone_on.is_ok());
    }
}
