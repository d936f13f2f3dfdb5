//! Runs the tasks that work for clients, so that they cannot starve the cluster's own tasks.
//!
//! Tokio polls its tasks in the order of their wake-ups, so a heartbeat would wait for all clients that are ready. The
//! clients' tasks of a thread therefore run inside one Tokio task, which polls them for a *slice* of [`SLICE_US`], and
//! then lets the runtime serve its sockets, its timers and its other tasks. `queue` decides which task is next, and
//! `wakers` collects the wake-ups.
//!
//! The listeners, handshakes and connections of Redis, QUIC and HTTP clients all belong here, and so do the queued
//! calls of an embedding program. Start such a task with `spawn`, and keep each of its polls short.
//!
//! **Invariant:** between two polls of the runtime's sockets and timers, the clients' tasks run for less than two slices,
//! plus one poll of one task.
//!
//! All functions must be called inside a `LocalRuntime`. A thread's scheduler starts with its first task.

mod queue;
#[cfg(test)]
mod tests;
mod wakers;

use crate::clock::Clock;
use futures_util::future::LocalBoxFuture;
use queue::{RunQueue, Usage};
use ringdove_core::script::Stopwatch;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;
use tokio::task::{coop, yield_now};
use wakers::{Inbox, Signal};

/// The length of a slice.
pub const SLICE_US: u64 = 1_000;
/// The longest wait in [`end_of_batch`]. A shorter one would make the batches of replication smaller.
pub const BATCH_US: u64 = 4 * SLICE_US;
/// The time after which one poll of a task should end.
const POLL_US: u64 = SLICE_US / 2;
/// The number of polls that share one of Tokio's cooperative budgets, which allows 128 operations.
const POLLS_PER_BUDGET: usize = 16;

thread_local! {
    static CURRENT: RefCell<Weak<Scheduler>> = const { RefCell::new(Weak::new()) };
}

/// The clients for which a task works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Clients that are connected.
    Established,
    /// Clients that are connecting. Their tasks get a quarter of the time, and the time that the others do not need.
    Connecting,
}

/// The index of a task. A later task may reuse the index, and may then be polled once without a reason.
#[derive(Clone, Copy, Debug)]
struct TaskId(usize);

struct Task {
    future: LocalBoxFuture<'static, ()>,
    signal: Arc<Signal>,
    waker: Waker,
    priority: Priority,
    usage: Usage,
}

struct Scheduler {
    stopwatch: Box<dyn Stopwatch>,
    /// The entry of the running task is `None`.
    tasks: RefCell<Slab<Option<Box<Task>>>>,
    inbox: Arc<Inbox>,
    is_in_slice: Cell<bool>,
    /// The total time of all slices that have ended.
    run_us: Cell<u64>,
    /// [`RunQueue::waiting`] after the last slice.
    waiting: Cell<Option<(u64, u64)>>,
    /// When the poll of the running task began.
    polled_at_us: Cell<u64>,
    /// The priority of the running task.
    priority: Cell<Priority>,
}

/// Refers to a task. The task continues if its handle is dropped.
pub struct TaskHandle {
    scheduler: Weak<Scheduler>,
    signal: Arc<Signal>,
}

impl TaskHandle {
    /// Removes the task from the scheduler, and returns its future. Returns `None` if the task has ended or is the caller.
    pub fn take(&self) -> Option<LocalBoxFuture<'static, ()>> {
        let (scheduler, TaskId(index)) = (self.scheduler.upgrade()?, self.signal.task);
        let mut tasks = scheduler.tasks.borrow_mut();
        let task = tasks.get_mut(index)?.take_if(|task| Arc::ptr_eq(&task.signal, &self.signal))?;
        tasks.remove(index);
        Some(task.future)
    }
}

/// Starts a task for connected clients on this thread. A panic ends only that task.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    spawn_as(Priority::Established, Box::pin(future));
}

/// Like [`spawn`], with any priority.
pub fn spawn_as(priority: Priority, future: LocalBoxFuture<'static, ()>) -> TaskHandle {
    Scheduler::current().insert(priority, Usage::LIGHT, future)
}

/// Runs `future` as a task, and waits for its end. Dropping the returned future drops the task at once.
pub async fn run(priority: Priority, future: LocalBoxFuture<'static, ()>) {
    struct Cancel(TaskHandle);
    impl Drop for Cancel {
        fn drop(&mut self) {
            drop(self.0.take());
        }
    }
    let (running, ended) = oneshot::channel::<()>();
    let task = async move {
        future.await;
        drop(running);
    };
    let _cancel = Cancel(spawn_as(priority, Box::pin(task)));
    let _dropped = ended.await;
}

/// Gives the calling task the priority [`Priority::Established`].
pub fn establish() {
    Scheduler::current().priority.set(Priority::Established);
}

/// Whether the calling task has run for so long that it should yield.
pub fn is_turn_over() -> bool {
    let scheduler = Scheduler::current();
    scheduler.stopwatch.now_us() >= scheduler.polled_at_us.get() + POLL_US
}

/// Yields if the [turn is over](is_turn_over). A loop needs this call if its steps are long, or if it awaits nothing that
/// uses Tokio's cooperative budget, as with QUIC streams.
pub async fn yield_if_due() {
    if is_turn_over() {
        yield_now().await;
    }
}

/// Lets a Tokio task wait for the established tasks that are ready now, so that it handles all their output at once. The
/// wait ends early once the clients have run for [`BATCH_US`].
pub async fn end_of_batch() {
    let scheduler = Scheduler::current();
    let (until_us, mut last): (u64, Option<u64>) = (scheduler.run_us.get() + BATCH_US, None);
    loop {
        while scheduler.is_in_slice.get() {
            requeue().await;
        }
        let Some((oldest, latest)) = scheduler.waiting.get() else { return };
        if oldest > *last.get_or_insert(latest) || scheduler.run_us.get() >= until_us {
            return;
        }
        yield_now().await;
    }
}

/// Waits until each established task that is ready now has been polled.
pub async fn end_of_round() {
    let (waiting, ended) = oneshot::channel::<()>();
    Scheduler::current().insert(Priority::Established, Usage::HEAVY, Box::pin(async move { drop(waiting) }));
    let _dropped = ended.await;
}

/// The number of tasks in this thread's scheduler.
#[cfg(test)]
pub(crate) fn task_count() -> usize {
    Scheduler::current().tasks.borrow().len()
}

/// Moves the calling task to the end of its queue. Unlike [`yield_now`], this causes no system call.
fn requeue() -> impl Future<Output = ()> {
    let mut has_waited: bool = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

impl Scheduler {
    fn current() -> Rc<Scheduler> {
        CURRENT.with_borrow(Weak::upgrade).unwrap_or_else(|| Scheduler::start(Box::new(Clock::new())))
    }

    /// The runtime owns the scheduler, so it drops the clients' tasks together with its own.
    fn start(stopwatch: Box<dyn Stopwatch>) -> Rc<Scheduler> {
        let scheduler = Rc::new(Scheduler {
            stopwatch,
            tasks: RefCell::default(),
            inbox: Arc::default(),
            is_in_slice: Cell::new(false),
            run_us: Cell::new(0),
            waiting: Cell::new(None),
            polled_at_us: Cell::new(0),
            priority: Cell::new(Priority::Established),
        });
        CURRENT.set(Rc::downgrade(&scheduler));
        tokio::task::spawn_local(scheduler.clone().run_slices());
        scheduler
    }

    fn insert(
        self: &Rc<Self>,
        priority: Priority,
        usage: Usage,
        future: LocalBoxFuture<'static, ()>,
    ) -> TaskHandle {
        let mut tasks = self.tasks.borrow_mut();
        let signal = Signal::new(TaskId(tasks.vacant_key()), self.inbox.clone());
        let waker = Waker::from(signal.clone());
        waker.wake_by_ref();
        tasks.insert(Some(Box::new(Task { future, signal: signal.clone(), waker, priority, usage })));
        TaskHandle { scheduler: Rc::downgrade(self), signal }
    }

    async fn run_slices(self: Rc<Self>) {
        let (mut queue, mut woken) = (RunQueue::default(), Vec::new());
        // The time of the slices since this task last made the runtime poll its sockets.
        let mut unbroken_us: u64 = 0;
        loop {
            self.inbox.take(&mut woken);
            let mut now_us: u64 = self.stopwatch.now_us();
            queue.begin_slice();
            for &id in &woken {
                if let Some(Some(task)) = self.tasks.borrow_mut().get_mut(id.0) {
                    task.usage.wake(now_us);
                    queue.push(id, task.priority, &task.usage);
                }
            }
            self.is_in_slice.set(true);
            let (mut slice_us, mut polls) = (0, 0);
            while slice_us < SLICE_US
                && let Some(id) = queue.pop()
            {
                if polls == POLLS_PER_BUDGET || (polls > 0 && !coop::has_budget_remaining()) {
                    requeue().await;
                    (now_us, polls) = (self.stopwatch.now_us(), 0);
                }
                let poll_us: u64 = self.poll(id, now_us);
                queue.charge(poll_us);
                (now_us, slice_us, polls) = (now_us + poll_us, slice_us + poll_us, polls + 1);
            }
            self.is_in_slice.set(false);
            self.run_us.set(self.run_us.get() + slice_us);
            self.waiting.set(queue.waiting());
            unbroken_us += slice_us;
            if unbroken_us < SLICE_US && queue.is_empty() {
                self.inbox.wait().await;
                continue;
            }
            unbroken_us = 0;
            yield_now().await;
            if slice_us >= SLICE_US {
                // A packet that the runtime has just noticed passes through several tasks until it is answered.
                yield_now().await;
            }
        }
    }

    /// Polls a task, and returns how long that took.
    #[inline]
    fn poll(&self, TaskId(index): TaskId, now_us: u64) -> u64 {
        let Some(mut task) = self.tasks.borrow_mut().get_mut(index).and_then(Option::take) else { return 0 };
        self.polled_at_us.set(now_us);
        self.priority.set(task.priority);
        task.signal.reset();
        let poll = || task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
        let is_pending: bool = matches!(catch_unwind(AssertUnwindSafe(poll)), Ok(Poll::Pending));
        let poll_us: u64 = self.stopwatch.now_us().saturating_sub(now_us);
        if is_pending {
            // The handshake says nothing about the load that a client will cause.
            if task.priority == Priority::Established {
                task.usage.record_poll(now_us, poll_us);
            }
            task.priority = self.priority.get();
            self.tasks.borrow_mut()[index] = Some(task);
        } else {
            self.tasks.borrow_mut().remove(index);
            let _panicked = catch_unwind(AssertUnwindSafe(|| drop(task)));
        }
        poll_us
    }
}
