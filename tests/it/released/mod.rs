//! Later builds keep the features of a released build.
//!
//! `lists/` has the features of versions 0.1.0 and 0.1.1, one promise per line, as these tests recorded them from the
//! released programs. The tests examine the present program in the same way: it may have more features, but every line
//! must still hold. `api`, `maps`, `collections` and `types` use all public Rust items, `settings` gives each setting
//! in all of its spellings, and `files` opens a data directory and a backup of 0.1.1.
//!
//! If a line had to change, because it recorded a wrong result, a comment above it says so. CONTRIBUTING.md explains
//! how to add lines.

mod api;
mod collections;
mod command_line;
mod files;
mod http;
mod lists;
mod maps;
mod resp;
mod settings;
mod types;
mod wire;
