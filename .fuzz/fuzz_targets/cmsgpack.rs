#![no_main]

#[allow(dead_code, reason = "each target uses one function")]
#[path = "../../tests/support/src/fuzz/script_libraries.rs"]
mod script_libraries;

libfuzzer_sys::fuzz_target!(|input: &[u8]| script_libraries::cmsgpack(input));
