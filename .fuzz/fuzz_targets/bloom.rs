#![no_main]

#[allow(dead_code, reason = "each target uses one function")]
#[path = "../../tests/support/src/fuzz/decoders.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|input: &[u8]| decoders::bloom(input));
