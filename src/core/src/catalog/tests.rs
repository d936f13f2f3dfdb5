//! Tests of changes, eviction and deltas.
