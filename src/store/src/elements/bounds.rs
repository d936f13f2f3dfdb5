//! Short bounds for ranges of sort keys.
//!
//! The sort key of a sorted set's member contains the whole member, which may be as long as a value. Records and messages
//! therefore describe a range by bounds that are only as long as necessary. A short sort key serves as its own bound.

use super::SortKey;
use ringdove_core::limits::KEY_BYTES_MAX;

/// A sort key of more bytes is replaced by a shorter bound.
pub(crate) const SHORT_BYTES_MAX: usize = 1 << 10;
/// The longest bound that a record may contain: a score, a name of the length of a key, and one byte to make the bound exclusive.
pub const BOUND_BYTES_MAX: usize = 8 + KEY_BYTES_MAX as usize + 1;

/// A short bound that is at most `sort_key`.
pub fn lower_bound(sort_key: &[u8]) -> &[u8] {
    &sort_key[..sort_key.len().min(SHORT_BYTES_MAX)]
}

/// A short bound that is at least `sort_key`, and is above a long one.
pub fn upper_bound(sort_key: &[u8]) -> SortKey {
    let prefix: &[u8] = lower_bound(sort_key);
    match prefix.iter().rposition(|&byte| byte < u8::MAX) {
        Some(last) if prefix.len() < sort_key.len() => {
            let mut bound = SortKey::from(&prefix[..=last]);
            bound[last] += 1;
            bound
        }
        _ => SortKey::from(sort_key),
    }
}

/// A bound that is above `below`, and at most the greater `sort_key`. Returns `None` if the two have so long a prefix in common
/// that no record could contain the bound.
pub fn separator<'a>(below: &[u8], sort_key: &'a [u8]) -> Option<&'a [u8]> {
    if sort_key.len() <= SHORT_BYTES_MAX {
        return Some(sort_key);
    }
    let common: usize = below.iter().zip(sort_key).take(BOUND_BYTES_MAX).take_while(|(a, b)| a == b).count();
    sort_key.get(..=common).filter(|bound| bound.len() <= BOUND_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Sort keys that end near the length from which bounds are shortened, with bytes that often overflow.
    fn sort_key() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![Just(0u8), Just(254), Just(255)], 0..6)
            .prop_map(|end| [vec![7; SHORT_BYTES_MAX - 2], end].concat())
    }

    proptest! {
        #[test]
        fn bounds_enclose_and_separate_their_sort_keys(one in sort_key(), other in sort_key()) {
            let (lower, upper) = (lower_bound(&one), upper_bound(&one));
            prop_assert!(*lower <= *one && *one <= *upper && lower.len().max(upper.len()) <= SHORT_BYTES_MAX);
            prop_assert!(one.len() <= SHORT_BYTES_MAX || *one < *upper);
            if one < other {
                let bound = separator(&one, &other).unwrap();
                prop_assert!(*one < *bound && *bound <= *other);
            }
        }
    }

    #[test]
    fn a_separator_is_short_or_missing() {
        let with = |common, byte| [vec![1; common], vec![byte; 100_000]].concat();
        assert_eq!(separator(&with(8, 1), &with(8, 2)).map(<[u8]>::len), Some(9));
        assert_eq!(separator(&with(BOUND_BYTES_MAX, 1), &with(BOUND_BYTES_MAX, 2)), None);
    }
}
