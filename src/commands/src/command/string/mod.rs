//! Commands on strings, including the bitmaps and HyperLogLog sketches that are stored as strings.
//!
//! `basic.rs` has GET, SET and their variants, and `options.rs` parses their options. `cas.rs` has ringdove's own
//! commands for versioned values. `long_double.rs` implements the arithmetic of INCRBYFLOAT.

pub(super) mod basic;
pub(super) mod bit_fields;
pub(super) mod bits;
pub(super) mod cas;
pub(super) mod counters;
mod events;
pub(super) mod hyperloglog;
pub(super) mod lcs;
pub(super) mod long_double;
pub(super) mod options;
pub(super) mod ranges;
#[cfg(test)]
mod tests;
