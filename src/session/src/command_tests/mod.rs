//! Tests of the commands as a client sees them, with one file for each family of commands.

mod budget;
mod cross_slot;
pub(crate) mod distributed;
mod dump;
mod families;
mod gather;
mod geo;
mod hash;
mod hash_expiry;
mod key_groups;
mod keys;
mod limits;
mod list;
mod lock;
mod script;
mod set;
mod sort;
mod sorted_set;
mod stream;
mod string;
mod table;
mod work;
