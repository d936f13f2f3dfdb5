//! These tests use a real runtime and a virtual stopwatch, which only [`work`] advances.

use super::*;
use crate::handoff::Wake;
use std::io::Write;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

thread_local! {
    static NOW_US: Cell<u64> = const { Cell::new(0) };
}

struct Virtual;

impl Stopwatch for Virtual {
    fn now_us(&self) -> u64 {
        NOW_US.get()
    }
}

fn work(us: u64) {
    NOW_US.set(NOW_US.get() + us);
}

/// Runs `test` as a Tokio task, like the tasks of the cluster.
fn with_scheduler(test: impl Future<Output = ()> + 'static) {
    crate::runtime().unwrap().block_on(async {
        Scheduler::start(Box::new(Virtual));
        tokio::task::spawn_local(test).await.unwrap();
    });
}

/// Starts tasks that always have work. Returns the time for which they have run.
fn busy(count: usize, priority: Priority, poll_us: u64) -> Rc<Cell<u64>> {
    let total_us: Rc<Cell<u64>> = Rc::default();
    for total_us in std::iter::repeat_n(total_us.clone(), count) {
        let task = async move {
            loop {
                work(poll_us);
                total_us.set(total_us.get() + poll_us);
                yield_now().await;
            }
        };
        spawn_as(priority, Box::pin(task));
    }
    total_us
}

async fn pass(us: u64) {
    let until_us: u64 = NOW_US.get() + us;
    while NOW_US.get() < until_us {
        yield_now().await;
    }
}

/// The longest time for which a byte waits in a socket until the calling task has read it.
async fn socket_delay_us() -> u64 {
    let (mut sender, receiver) = std::os::unix::net::UnixStream::pair().unwrap();
    receiver.set_nonblocking(true).unwrap();
    let (mut receiver, mut longest_us) = (tokio::net::UnixStream::from_std(receiver).unwrap(), 0);
    for _ in 0..200 {
        let sent_us: u64 = NOW_US.get();
        sender.write_all(b"x").unwrap();
        assert_eq!(receiver.read(&mut [0; 8]).await.unwrap(), 1);
        longest_us = longest_us.max(NOW_US.get() - sent_us);
    }
    longest_us
}

#[test]
fn the_cluster_waits_for_one_slice_however_many_clients_are_ready() {
    for (count, priority, poll_us) in [(5_000, Priority::Established, 30), (400, Priority::Connecting, 8_000)]
    {
        with_scheduler(async move {
            busy(count, priority, poll_us);
            assert!((SLICE_US..SLICE_US + poll_us).contains(&socket_delay_us().await));
        });
    }
}

#[test]
fn short_slices_add_up() {
    with_scheduler(async {
        spawn(async {
            loop {
                work(900);
                requeue().await;
            }
        });
        assert_eq!(socket_delay_us().await, 1_800);
    });
}

#[test]
fn a_task_that_never_waits_is_interrupted() {
    with_scheduler(async {
        spawn(async {
            loop {
                work(1);
                coop::consume_budget().await;
            }
        });
        spawn(async {
            loop {
                work(10);
                yield_if_due().await;
            }
        });
        assert!((POLL_US..SLICE_US).contains(&socket_delay_us().await));
    });
}

#[test]
fn connecting_clients_get_a_quarter_of_a_busy_thread() {
    for (established, handshake_us) in [(1, 8_000), (2_000, 8_000), (2_000, 10)] {
        with_scheduler(async move {
            busy(established, Priority::Established, 100);
            let connecting_us = busy(400, Priority::Connecting, handshake_us);
            pass(400_000).await;
            assert!((90_000..110_000).contains(&connecting_us.get()), "{connecting_us:?}");
        });
    }
}

/// Connects a client that sends a request every 10 ms. Returns its longest latency after the first two requests.
async fn quiet_latency_us() -> u64 {
    let (requests, mut received) = mpsc::unbounded_channel::<oneshot::Sender<u64>>();
    let client = async move {
        establish();
        while let Some(reply) = received.recv().await {
            work(20);
            // A write waits for the journal or for the other replicas.
            yield_now().await;
            work(10);
            reply.send(NOW_US.get()).unwrap();
        }
    };
    spawn_as(Priority::Connecting, Box::pin(client));
    let mut latencies_us: Vec<u64> = Vec::new();
    for _ in 0..30 {
        pass(10_000).await;
        let (sent_us, (reply, replied)) = (NOW_US.get(), oneshot::channel());
        requests.send(reply).unwrap();
        latencies_us.push(replied.await.unwrap() - sent_us);
    }
    latencies_us.into_iter().skip(2).max().unwrap()
}

#[test]
fn a_quiet_client_overtakes_busy_and_connecting_clients() {
    for (count, priority, poll_us) in [(3_000, Priority::Established, 30), (400, Priority::Connecting, 8_000)]
    {
        with_scheduler(async move {
            busy(count, priority, poll_us);
            let latency_us: u64 = quiet_latency_us().await;
            assert!(latency_us < 3 * SLICE_US + poll_us, "{latency_us} µs beside {priority:?}");
        });
    }
}

#[test]
fn light_clients_starve_no_heavy_client() {
    with_scheduler(async {
        busy(1_000, Priority::Established, 10);
        let heavy_us = busy(10, Priority::Established, 1_000);
        pass(200_000).await;
        // In strict order, the heavy clients would get half of the time.
        assert!(heavy_us.get() >= 70_000, "{heavy_us:?}");
    });
}

#[test]
fn clients_keep_their_order_and_share_one_flush() {
    with_scheduler(async {
        let (flush, writes) = (Rc::new(Wake::default()), Rc::new(RefCell::new(Vec::new())));
        for client in 0..200 {
            let (flush, writes) = (flush.clone(), writes.clone());
            spawn(async move {
                for _ in 0..3 {
                    coop::consume_budget().await;
                    work(6);
                }
                writes.borrow_mut().push(client);
                flush.notify();
            });
        }
        flush.notified().await;
        end_of_batch().await;
        assert_eq!(writes.take(), Vec::from_iter(0..200));
    });
}

#[test]
fn a_flush_waits_for_one_round_or_a_few_slices() {
    for (count, wait_us) in [(0, 0), (15, SLICE_US), (1_000, BATCH_US)] {
        with_scheduler(async move {
            busy(count, Priority::Established, 100);
            pass(count as u64 * 500).await;
            let began_us: u64 = NOW_US.get();
            end_of_batch().await;
            assert_eq!(NOW_US.get() - began_us, wait_us);
        });
    }
}

#[test]
fn a_round_includes_every_ready_task() {
    with_scheduler(async {
        (0..1_000).for_each(|_| spawn(async { work(30) }));
        let began_us: u64 = NOW_US.get();
        pass(SLICE_US).await;
        end_of_round().await;
        assert_eq!(NOW_US.get() - began_us, 30_000);
    });
}

#[test]
fn a_task_ends_alone_by_a_panic_or_a_cancellation_and_ends_with_its_runtime() {
    let resource: Rc<()> = Rc::default();
    async fn hold(_resource: Rc<()>) {
        std::future::pending().await
    }
    let (kept, cancelled, count) = (hold(resource.clone()), hold(resource.clone()), Rc::downgrade(&resource));
    with_scheduler(async move {
        let ended = spawn_as(Priority::Established, Box::pin(async { panic!("on purpose") }));
        yield_now().await;
        spawn(kept);
        assert!(ended.take().is_none(), "the index belongs to another task now");
        let task = tokio::task::spawn_local(run(Priority::Connecting, Box::pin(cancelled)));
        end_of_round().await;
        assert_eq!(count.strong_count(), 3);
        task.abort();
        assert!(task.await.is_err());
        assert_eq!(count.strong_count(), 2);
    });
    assert_eq!(Rc::strong_count(&resource), 1);
}

#[test]
fn no_wake_up_from_another_thread_is_lost() {
    let (sender, mut receiver) = mpsc::channel(1);
    std::thread::spawn(move || (0..500).for_each(|number| sender.blocking_send(number).unwrap()));
    let receive = async move {
        for number in 0..500 {
            assert_eq!(receiver.recv().await, Some(number));
            work(700);
        }
    };
    let began_us: u64 = NOW_US.get();
    with_scheduler(run(Priority::Established, Box::pin(receive)));
    assert_eq!(NOW_US.get() - began_us, 500 * 700);
}
