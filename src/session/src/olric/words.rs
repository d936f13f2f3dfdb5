//! A builder for the commands that an Olric command is translated into. Each word (argument) is either borrowed from
//! the client's command or created here.

use ringdove_core::ids::Slot;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::fmt::Display;

/// The words of a command.
#[derive(Clone, Debug)]
pub(super) struct Words<'a>(Vec<Cow<'a, [u8]>>);

impl<'a> Words<'a> {
    /// A command of this name.
    pub fn of(name: &'static str) -> Words<'a> {
        Words(Vec::with_capacity(16)).and(name.as_bytes())
    }

    /// A transaction of the commands that are [added](Words::command). `mode` is that of `RD.EXEC`.
    pub fn transaction(mode: &'static str, key: &[u8]) -> Words<'a> {
        Words::of("RD.EXEC").and(mode.as_bytes()).number(Slot::of(key).0).and(b"0")
    }

    /// As [`Words::transaction`], but none of the commands runs unless the key still has this version.
    pub fn transaction_if(mode: &'static str, key: &'a [u8], version: i64) -> Words<'a> {
        let words = Words::of("RD.EXEC").and(mode.as_bytes()).number(Slot::of(key).0).and(b"1");
        words.and(key).number(version)
    }

    /// Adds a command to the transaction.
    pub fn command<const N: usize>(self, words: [&'a [u8]; N]) -> Words<'a> {
        words.into_iter().fold(self.number(N), Words::and)
    }

    /// Adds a word.
    pub fn and(mut self, word: &'a [u8]) -> Words<'a> {
        self.0.push(Cow::Borrowed(word));
        self
    }

    /// Adds a number as a word.
    pub fn number(mut self, number: impl Display) -> Words<'a> {
        self.0.push(Cow::Owned(number.to_string().into_bytes()));
        self
    }

    /// Adds a copy of a word.
    pub fn bytes(mut self, word: &[u8]) -> Words<'a> {
        self.0.push(Cow::Owned(word.to_vec()));
        self
    }

    /// Adds a command of any length to the transaction.
    pub fn append(self, command: Words<'a>) -> Words<'a> {
        let mut words = self.number(command.0.len());
        words.0.extend(command.0);
        words
    }

    /// All words.
    pub fn args(&self) -> SmallVec<&[u8], 16> {
        self.0.iter().map(|word| &**word).collect()
    }
}
