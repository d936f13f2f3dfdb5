//! Commands on strings, including the bitmaps and HyperLogLog sketches that are stored as strings.
//!
//! `basic.rs` has GET, SET and their variants, and `options.rs` parses their options. `comparison.rs` has the
//! conditions on values, and `cas.rs` has ringdove's own commands for versioned values. `long_double.rs` implements the
//! arithmetic of INCRBYFLOAT and INCREX. `edit.rs` collects the bytes that BITFIELD and PFADD change.

pub(super) mod basic;
pub(super) mod bit_fields;
pub(super) mod bits;
pub(super) mod cas;
pub(super) mod comparison;
pub(super) mod counters;
mod edit;
mod events;
pub(super) mod hyperloglog;
pub(super) mod increx;
pub(super) mod lcs;
pub(super) mod long_double;
pub(super) mod options;
pub(super) mod ranges;
