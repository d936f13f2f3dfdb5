//! Tests of the layout of streams.
