//! Later builds keep the features of a released build.
//!
//! `lists/` has the features of versions 0.1.0 to 0.5.0, one promise per line, as these tests recorded them from the
//! released programs. The tests examine the present program in the same way: it may have more features, but every line
//! must still hold. `api`, `codecs`, `maps`, `open_maps`, `collections`, `streams`, `atomic`, `types` and `client_crate` use
//! all public Rust items, `old_maps` reads what removed methods wrote, `settings` gives each setting in all of its spellings, and
//! `files` opens the data directories and backups of 0.1.1 to 0.5.0. `clusters` restarts the killed clusters of those releases.
//!
//! If a line had to change, because it recorded a wrong result, a comment above it says so. CONTRIBUTING.md explains
//! how to add lines.

mod api;
mod atomic;
mod client_crate;
mod clusters;
mod codecs;
mod collections;
mod command_line;
mod files;
mod http;
mod lists;
mod maps;
mod old_maps;
mod open_maps;
pub mod resp;
mod settings;
mod streams;
mod types;
mod wire;
