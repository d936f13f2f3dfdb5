//! Collects the wake-ups of a scheduler's tasks, which may come from any thread.

use super::TaskId;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::AcqRel;
use std::task::{Poll, Wake, Waker};

/// The tasks that have been woken since the last slice began.
#[derive(Default)]
pub(super) struct Inbox(Mutex<Woken>);

#[derive(Default)]
struct Woken {
    tasks: Vec<TaskId>,
    /// Only set during [`Inbox::wait`], because a wake-up would cut the scheduler's `yield_now` short.
    scheduler: Option<Waker>,
}

impl Inbox {
    /// Replaces the contents of `tasks` with the woken tasks.
    #[inline]
    pub(super) fn take(&self, tasks: &mut Vec<TaskId>) {
        tasks.clear();
        std::mem::swap(&mut self.0.lock().tasks, tasks);
    }

    /// Waits for a woken task. Tokio's other ready tasks run first, even if there is such a task already.
    #[inline]
    pub(super) fn wait(&self) -> impl Future<Output = ()> {
        let mut has_waited: bool = false;
        poll_fn(move |context| {
            if std::mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            let mut woken = self.0.lock();
            match woken.tasks.is_empty() {
                true => woken.scheduler = Some(context.waker().clone()),
                false => context.waker().wake_by_ref(),
            }
            Poll::Pending
        })
    }
}

/// The waker of one task.
pub(super) struct Signal {
    pub(super) task: TaskId,
    is_queued: AtomicBool,
    inbox: Arc<Inbox>,
}

impl Signal {
    pub(super) fn new(task: TaskId, inbox: Arc<Inbox>) -> Arc<Signal> {
        Arc::new(Signal { task, is_queued: AtomicBool::new(false), inbox })
    }

    /// Must precede each poll. That poll sees everything that happened before the wake-ups so far.
    #[inline]
    pub(super) fn reset(&self) {
        self.is_queued.swap(false, AcqRel);
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, AcqRel) {
            return;
        }
        let mut woken = self.inbox.0.lock();
        woken.tasks.push(self.task);
        if let Some(scheduler) = woken.scheduler.take() {
            drop(woken);
            scheduler.wake();
        }
    }
}
