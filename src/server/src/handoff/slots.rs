//! Values that many threads use in place, and that one privileged thread can remove for a while. The node keeps its
//! lanes in this structure.

use super::Padded;
use super::sync::{AtomicU64, Mutex, MutexGuard};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::time::Duration;

/// A value that can ask for the attention of the privileged thread.
pub trait Flagged {
    /// Whether the value needs attention now.
    fn is_flagged(&self) -> bool;
}

/// Up to 64 values, each with its own lock.
///
/// **Invariant:** whenever a slot holds its value and is unlocked, the slot's bit in [`Slots::flagged`] equals
/// [`Flagged::is_flagged`]. Removing a value leaves its bit unchanged.
pub struct Slots<T> {
    slots: Box<[Padded<Mutex<Slot<T>>>]>,
    flagged: Padded<AtomicU64>,
}

struct Slot<T> {
    value: Option<Box<T>>,
    /// A copy of this slot's bit, so that the shared word is only touched when the bit changes.
    is_flagged: bool,
}

impl<T: Flagged> Slots<T> {
    /// Creates `count` empty slots.
    ///
    /// # Panics
    /// If `count` exceeds 64.
    pub fn new(count: usize) -> Slots<T> {
        assert!(count <= u64::BITS as usize, "each slot needs a bit");
        let empty = |_| Padded(Mutex::new(Slot { value: None, is_flagged: false }));
        Slots { slots: (0..count).map(empty).collect(), flagged: Padded(AtomicU64::new(0)) }
    }

    /// Locks a slot, and waits for that if necessary. Returns `None` if the value has been removed.
    #[inline]
    pub fn enter(&self, index: usize) -> Option<Entered<'_, T>> {
        self.entered(index, self.slots[index].0.lock())
    }

    /// Like [`Slots::enter`], but also returns `None` if another thread is in the slot.
    #[inline]
    pub fn try_enter(&self, index: usize) -> Option<Entered<'_, T>> {
        self.entered(index, self.slots[index].0.try_lock()?)
    }

    /// Like [`Slots::enter`], but also returns `None` if another thread stays in the slot for longer than `wait`.
    #[inline(always)]
    pub fn enter_within(&self, index: usize, wait: Duration) -> Option<Entered<'_, T>> {
        self.entered(index, self.slots[index].0.try_lock_for(wait)?)
    }

    #[inline]
    fn entered<'a>(&'a self, index: usize, slot: MutexGuard<'a, Slot<T>>) -> Option<Entered<'a, T>> {
        slot.value.is_some().then(|| Entered { slots: self, index, slot })
    }

    /// Removes a value, as soon as no thread is in its slot.
    pub fn take(&self, index: usize) -> Option<Box<T>> {
        self.slots[index].0.lock().value.take()
    }

    /// Stores a value.
    pub fn put(&self, index: usize, value: Box<T>) {
        let mut slot = self.slots[index].0.lock();
        slot.value = Some(value);
        self.record_flag(index, &mut slot);
    }

    /// One bit for each slot whose value was flagged when that slot was last unlocked.
    #[inline]
    pub fn flagged(&self) -> u64 {
        self.flagged.0.load(Acquire)
    }

    #[inline(always)]
    fn record_flag(&self, index: usize, slot: &mut Slot<T>) {
        if slot.value.as_ref().is_some_and(|value| value.is_flagged() != slot.is_flagged) {
            slot.is_flagged = !slot.is_flagged;
            self.flagged.0.fetch_xor(1 << index, AcqRel);
        }
    }
}

/// Exclusive access to the value of a slot. Dropping it records the value's flag, and then unlocks the slot.
pub struct Entered<'a, T: Flagged> {
    slots: &'a Slots<T>,
    index: usize,
    slot: MutexGuard<'a, Slot<T>>,
}

impl<T: Flagged> Entered<'_, T> {
    /// The index of the slot.
    #[inline(always)]
    pub fn index(&self) -> usize {
        self.index
    }
}

impl<T: Flagged> Deref for Entered<'_, T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        self.slot.value.as_ref().expect("only a slot with a value is entered")
    }
}

impl<T: Flagged> DerefMut for Entered<'_, T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut T {
        self.slot.value.as_mut().expect("only a slot with a value is entered")
    }
}

impl<T: Flagged> Drop for Entered<'_, T> {
    #[inline(always)]
    fn drop(&mut self) {
        self.slots.record_flag(self.index, &mut self.slot);
    }
}
