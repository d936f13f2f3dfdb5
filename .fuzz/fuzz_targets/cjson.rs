#![no_main]

#[path = "../script_libraries.rs"]
mod script_libraries;

libfuzzer_sys::fuzz_target!(|input: &[u8]| script_libraries::cjson(input));
