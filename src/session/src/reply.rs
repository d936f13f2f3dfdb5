//! Shorthands for the replies that describe a node or a client.

use ringdove_core::resp::ReplyWriter;

/// Writes the common parts of such replies.
pub(crate) trait ReplyExt {
    /// Writes a key of a map. The caller writes the value to the returned writer.
    fn field(&mut self, name: &str) -> &mut Self;
    /// Writes an array of bulk strings.
    fn bulk_array(&mut self, strings: impl ExactSizeIterator<Item: AsRef<[u8]>>);
    /// Writes a bulk string, or null if there is none.
    fn bulk_or_null(&mut self, string: Option<impl AsRef<[u8]>>);
}

impl ReplyExt for ReplyWriter<'_> {
    fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    fn bulk_array(&mut self, strings: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        self.array(strings.len());
        strings.for_each(|string| self.bulk(string.as_ref()));
    }

    fn bulk_or_null(&mut self, string: Option<impl AsRef<[u8]>>) {
        match string {
            Some(string) => self.bulk(string.as_ref()),
            None => self.null(),
        }
    }
}
