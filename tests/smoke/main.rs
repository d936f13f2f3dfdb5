//! The main job of a cluster, with real processes: forming and joining, serving clients, restarting from disk, and
//! surviving the death of a node under load.
//!
//! A plain `cargo test` runs these tests with an unoptimised server, so they must stay few and light. Further tests of real
//! processes belong in `tests/it`.

mod clients;
mod forming;
mod load;
mod readme;
