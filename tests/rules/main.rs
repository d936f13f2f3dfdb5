//! Checks that need no running node: the rules for the source code, the build and the manual, the released encodings, and
//! the robustness of the decoders.

mod features;
mod fuzz_smoke;
mod golden;
mod growth;
mod levels;
mod links;
mod tidy;
mod versions;
