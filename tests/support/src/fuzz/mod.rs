//! The checks of the decoders, which `tests/it/fuzz_smoke.rs` and the targets in `.fuzz` apply to arbitrary bytes.
//!
//! Those targets compile the two files without the rest of this crate, so that the fuzzer traces no other code.

pub mod decoders;
pub mod script_libraries;
