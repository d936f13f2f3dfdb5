//! A spare buffer that connections share. A connection owns a buffer only while that buffer holds data.

use std::cell::Cell;

/// Keeps one empty buffer for the next connection that needs one. A reused buffer is still in the CPU caches, which
/// could not hold a separate buffer for each of many connections.
pub struct SpareBuffer {
    empty: Cell<Vec<u8>>,
    bytes_max: usize,
}

impl SpareBuffer {
    /// Starts without a buffer. Buffers with a capacity above `bytes_max` are not kept.
    pub fn new(bytes_max: usize) -> SpareBuffer {
        SpareBuffer { empty: Cell::new(Vec::new()), bytes_max }
    }

    /// Gives the spare memory to `buffer`, if there is some and `buffer` has none.
    #[inline]
    pub fn lend(&self, buffer: &mut Vec<u8>) {
        if buffer.capacity() == 0 {
            *buffer = self.empty.take();
        }
    }

    /// Takes the memory of `buffer`, if `buffer` is empty.
    #[inline]
    pub fn take_back(&self, buffer: &mut Vec<u8>) {
        if buffer.is_empty() && buffer.capacity() > 0 {
            let buffer = std::mem::take(buffer);
            if buffer.capacity() <= self.bytes_max {
                self.empty.set(buffer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_returned_buffer_is_reused() {
        let spare = SpareBuffer::new(20);
        let (mut first, mut second) = (Vec::with_capacity(10), Vec::with_capacity(20));
        let second_at = second.as_ptr();
        spare.take_back(&mut first);
        spare.take_back(&mut second);
        assert_eq!((first.capacity(), second.capacity()), (0, 0));
        spare.lend(&mut first);
        spare.lend(&mut second);
        assert_eq!((first.as_ptr(), second.capacity()), (second_at, 0));
    }

    #[test]
    fn nonempty_and_oversized_buffers_are_not_kept() {
        let spare = SpareBuffer::new(20);
        let mut full = vec![1];
        spare.take_back(&mut full);
        assert_eq!(full, [1]);
        spare.take_back(&mut Vec::with_capacity(21));
        assert_eq!(spare.empty.take().capacity(), 0);
    }
}
