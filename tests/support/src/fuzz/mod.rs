//! The checks of the decoders, which `tests/rules/fuzz_smoke.rs` and the targets in `.fuzz` apply to arbitrary bytes.
//!
//! Those targets compile [`decoders`] and [`script_libraries`] without the rest of this crate, so that the fuzzer traces no other code.

pub mod decoders;
pub mod samples;
pub mod script_libraries;
