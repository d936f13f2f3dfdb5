//! The types that appear in the arguments and results of clients, nodes, maps and settings.

pub use ringdove_client::types::*;
pub use ringdove_server::node::serve::{Addresses, StartError};
