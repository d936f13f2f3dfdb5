//! The program's global allocator, and a thread that returns free memory to the operating system.
//!
//! Returning memory takes 0.2 s per GB. By default, mimalloc waits a second and then does this work on the next thread
//! that frees anything. That stalled the node's thread for 12 to 32 ms per second while a large collection shrank.

use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Shorter than mimalloc's own delay, so that the background thread does the work before any other thread would.
const RETURN_PERIOD: Duration = Duration::from_millis(600);

/// Returns all free memory to the system.
fn return_free_memory() {
    // `collect` does nothing on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0u8)));
    mimalloc::collect(true);
}

/// Starts the background thread. If it cannot be started, mimalloc returns memory by itself.
pub fn start_returning_memory() {
    let run = || {
        loop {
            std::thread::sleep(RETURN_PERIOD);
            return_free_memory();
        }
    };
    let _refused = std::thread::Builder::new().name("memory".to_owned()).spawn(run);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_in_use_keeps_its_bytes_while_another_thread_returns_the_rest() {
        let mut blocks: Vec<Vec<u8>> = (0..=255).map(|byte| vec![byte; 100_000]).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| (0..200).for_each(|_| return_free_memory()));
            blocks.retain(|block| block[0] % 8 == 0);
            blocks.extend((0..=255).map(|byte| vec![byte; 30_000]));
        });
        let bytes = (0..=255).step_by(8).chain(0..=255);
        assert!(blocks.iter().zip(bytes).all(|(block, byte)| block.iter().all(|&other| other == byte)));
    }
}
