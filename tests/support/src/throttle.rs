//! Limits the CPU time of a process by alternating SIGSTOP and SIGCONT.

use rustix::process::{Pid, Signal, kill_process};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The length of one cycle of stopping and resuming the process.
const TURN: Duration = Duration::from_millis(100);

/// Throttles a process until this value is dropped.
pub struct Throttle {
    pid: Pid,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    /// Lets the process run for this share of the time.
    ///
    /// # Panics
    /// If `pid` is 0.
    pub fn hold(pid: u32, share: f64) -> Throttle {
        let pid = Pid::from_raw(pid as i32).expect("a process");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) && kill_process(pid, Signal::STOP).is_ok() {
                std::thread::sleep(TURN.mul_f64(1.0 - share));
                // The process id is still valid, because only the owner of the throttle reaps the process.
                let _continued = kill_process(pid, Signal::CONT);
                std::thread::sleep(TURN.mul_f64(share));
            }
        });
        Throttle { pid, stop, thread: Some(thread) }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
        let _continued = kill_process(self.pid, Signal::CONT);
    }
}
