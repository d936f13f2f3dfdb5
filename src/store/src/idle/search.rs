//! Paces the search for keys without deadlines and for deadlines without keys.

/// The progress of a shard's search, which visits the entries in hash order, one step at a time.
///
/// A shard usually has nothing to find. After a pass that has found nothing, the search therefore takes only one of
/// [`Search::SLOWDOWN`] steps, until it finds something again. The search never stops, so only its speed depends on [`Search::hurry`].
#[derive(Clone, Copy, Debug, Default)]
// Without padding, the search shares a word of its shard with a flag.
#[repr(Rust, packed)]
pub(crate) struct Search {
    /// The hash prefix at which the next step begins.
    from: u32,
    has_found_in_pass: bool,
    is_slow: bool,
    steps_to_skip: u8,
}

impl Search {
    const SLOWDOWN: u8 = 64;

    /// Takes every step from now on, for at least a whole pass.
    pub(crate) fn hurry(&mut self) {
        *self = Search { from: self.from, has_found_in_pass: true, ..Search::default() };
    }

    /// The hash prefix at which this step begins, or `None` if the step is skipped.
    pub(super) fn begin_step(&mut self) -> Option<u32> {
        let is_due: bool = self.steps_to_skip == 0;
        self.steps_to_skip = self.steps_to_skip.saturating_sub(1);
        is_due.then_some(self.from)
    }

    /// Ends a step that has stopped before the hash prefix `next`, or at the end of the pass.
    pub(super) fn end_step(&mut self, next: Option<u32>, has_found: bool) {
        let has_found_in_pass: bool = self.has_found_in_pass || has_found;
        let is_slow: bool = !has_found_in_pass && (self.is_slow || next.is_none());
        *self = Search {
            from: next.unwrap_or(0),
            has_found_in_pass: has_found_in_pass && next.is_some(),
            is_slow,
            steps_to_skip: if is_slow { Search::SLOWDOWN - 1 } else { 0 },
        };
    }
}

#[cfg(test)]
mod tests {
    use super::Search;

    /// Takes the next step, and returns how many were skipped before it.
    fn step(search: &mut Search, next: Option<u32>, has_found: bool) -> usize {
        let skipped = std::iter::from_fn(|| search.begin_step().is_none().then_some(())).count();
        search.end_step(next, has_found);
        skipped
    }

    #[test]
    fn the_search_is_slow_from_the_end_of_a_pass_without_a_find_until_the_next_find() {
        let mut search = Search::default();
        let passes = [[true, false], [false, false], [false, false], [true, false], [false, false]];
        let skipped = passes.map(|[a, b]| [step(&mut search, Some(1), a), step(&mut search, None, b)]);
        assert_eq!(skipped, [[0, 0], [0, 0], [63, 63], [63, 0], [0, 0]]);
    }
}
