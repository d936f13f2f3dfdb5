//! Lets an observer whose sink does not outlive its process notice that the source has lost data between two runs.

use crate::copy::Piece;
use crate::feed::Bookmark;
use crate::host::{Error, Host, Link};
use crate::observer::Observer;
use ringdove_core::ids::PartitionId;
use ringdove_core::observer::{self, Position};
use std::collections::BTreeMap;

impl Piece {
    /// A position of the source's log that covers these records, once they are given to a sink.
    pub fn position(&self) -> Option<Position> {
        self.position
    }
}

impl<L: Link, H: Host> Observer<'_, L, H> {
    /// Encodes the positions up to which the sink has applied the logs.
    pub fn checkpoint(&self) -> Vec<u8> {
        observer::encode(&self.bookmarks())
    }

    /// Compares all keys again. That copy fails with [`Error::Lost`] if the source lacks records from before the checkpoint,
    /// or from before the positions that the sink has `reached` since.
    ///
    /// # Errors
    /// [`Error::Lost`] if the checkpoint is not one of this source.
    pub fn copy_again_after(
        &mut self,
        checkpoint: &[u8],
        reached: &BTreeMap<PartitionId, Position>,
    ) -> Result<(), Error> {
        self.resume(&observer::decode::<Vec<Bookmark>>(checkpoint).ok_or(Error::Lost)?)?;
        self.inherit(reached);
        self.start_over();
        Ok(())
    }
}
