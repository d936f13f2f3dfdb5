//! `ringdove backup` writes all keys and functions of a cluster to a file, and `ringdove restore` loads such a file.
//! `ringdove restore` also reads the files of Redis: `append_only` and `manifest` convert an append-only file to a snapshot.

mod append_only;
mod directory;
mod format;
pub mod functions;
mod load;
mod manifest;
mod moment;
mod pages;
mod save;
pub mod source;
mod spool;

pub use load::{LoadArgs, load};
pub use save::{SaveArgs, save};
