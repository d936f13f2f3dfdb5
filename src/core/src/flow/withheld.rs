//! The notice that takes the place of a reply for which a link or a node has no room.

const PREFIX: &str = "-TRYAGAIN There is no room for a reply of this length: ";

/// The length of a reply that was dropped. The notice has the form of an error, so every build can relay it. Only a *tentative*
/// read gets such a notice, and its connection then repeats the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Withheld(pub usize);

impl Withheld {
    /// A shorter reply is never withheld.
    pub const BYTES_MIN: usize = 1 << 10;

    /// The notice that replaces the reply to a tentative read, unless that reply is short or its receiver `has_room` for its length.
    #[inline]
    pub fn of(reply: &[u8], has_room: impl FnOnce(usize) -> bool) -> Option<Withheld> {
        (reply.len() >= Withheld::BYTES_MIN && !has_room(reply.len())).then_some(Withheld(reply.len()))
    }

    /// The reply that carries the notice.
    pub fn encode(self) -> Vec<u8> {
        format!("{PREFIX}{}\r\n", self.0.min(u32::MAX as usize)).into_bytes()
    }

    /// The notice in `reply`, if the reply is one.
    #[inline]
    pub fn decode(reply: &[u8]) -> Option<Withheld> {
        let digits: &[u8] = reply.strip_prefix(PREFIX.as_bytes())?.trim_ascii_end();
        Some(Withheld(std::str::from_utf8(digits).ok()?.parse::<u32>().ok()? as usize))
    }
}
