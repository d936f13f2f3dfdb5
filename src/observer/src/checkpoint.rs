//! Lets an observer whose sink does not outlive its process notice that the source has lost data between two runs.

use crate::feed::Bookmark;
use crate::host::{Error, Host, Link};
use crate::observer::Observer;
use ringdove_core::observer;

impl<L: Link, H: Host> Observer<'_, L, H> {
    /// Encodes the positions up to which the sink has applied the logs.
    pub fn checkpoint(&self) -> Vec<u8> {
        observer::encode(&self.bookmarks())
    }

    /// Compares all keys again. That copy fails with [`Error::Lost`] if the source lacks records from before the checkpoint.
    ///
    /// # Errors
    /// [`Error::Lost`] if the checkpoint is not one of this source.
    pub fn copy_again_after(&mut self, checkpoint: &[u8]) -> Result<(), Error> {
        self.resume(&observer::decode::<Vec<Bookmark>>(checkpoint).ok_or(Error::Lost)?)?;
        self.start_over();
        Ok(())
    }
}
