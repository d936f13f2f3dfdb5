//! The regular expressions of one evaluation. The work of a pattern follows from its syntax, and is counted before it is done.

use crate::json::meter::Meter;
use regex::{Regex, RegexBuilder};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{
    Ast, ClassSetBinaryOp, ClassSetItem, Flag, RepetitionKind, RepetitionRange, Visitor, visit,
};
use ringdove_commands::command::CommandError;
use std::collections::BTreeMap;

/// The longest pattern.
const PATTERN_BYTES_MAX: usize = 1_024;
/// The most memory of a compiled pattern, and of the cache of its searches.
const COMPILED_BYTES_MAX: usize = 16 << 20;
const CACHE_BYTES_MAX: usize = 512 << 10;
/// The most patterns that stay compiled.
const KEPT_MAX: usize = 100;

/// The steps for compiling any pattern, for each of its states, and for each state that matches a wide class of Unicode.
const COMPILE_STEPS: u64 = 200_000;
const STATE_STEPS: u64 = 2_000;
const WIDE_STATE_STEPS: u64 = 1_000_000;
/// The steps for finding the other cases of all characters in a wide class.
const FOLD_STEPS: u64 = 20_000_000;

/// Each pattern has the steps for one byte of a string. An invalid pattern is `None`, and matches nothing, as RFC 9535 demands.
#[derive(Default)]
pub(super) struct Patterns(BTreeMap<String, Option<(Regex, u64)>>);

impl Patterns {
    pub fn is_match(
        &mut self,
        pattern: &[u8],
        is_whole: bool,
        string: &[u8],
        meter: &Meter,
    ) -> Result<bool, CommandError> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(too_large());
        }
        let pattern = String::from_utf8_lossy(pattern);
        let text: &str = &if is_whole { format!("^(?:{pattern})$").into() } else { pattern };
        if !self.0.contains_key(text) {
            if self.0.len() == KEPT_MAX {
                self.0.clear();
            }
            self.0.insert(text.to_owned(), compile(text, meter)?);
        }
        let Some((regex, steps)) = &self.0[text] else { return Ok(false) };
        meter.spend(steps.saturating_mul(string.len() as u64 + 1))?;
        Ok(str::from_utf8(string).is_ok_and(|string| regex.is_match(string)))
    }
}

fn too_large() -> CommandError {
    CommandError::err("the regular expression is too long, or has too many repetitions or classes")
}

fn compile(text: &str, meter: &Meter) -> Result<Option<(Regex, u64)>, CommandError> {
    meter.spend(COMPILE_STEPS)?;
    let Some(size) = Parser::new().parse(text).ok().and_then(|syntax| visit(&syntax, Size::default()).ok())
    else {
        return Ok(None);
    };
    let folds: u64 = if size.ignores_case && size.wide_states > 0 { size.classes } else { 0 };
    let steps = [(size.states, STATE_STEPS), (size.wide_states, WIDE_STATE_STEPS), (folds, FOLD_STEPS)];
    steps
        .into_iter()
        .try_for_each(|(count, steps)| meter.spend(count.saturating_mul(steps)))
        .map_err(|_| too_large())?;
    match RegexBuilder::new(text)
        .crlf(true)
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(CACHE_BYTES_MAX)
        .build()
    {
        Err(regex::Error::CompiledTooBig(_)) => Err(too_large()),
        built => Ok(built.ok().map(|regex| (regex, size.states))),
    }
}

/// Measures a pattern in which each counted repetition is written out.
#[derive(Default)]
struct Size {
    /// The most states that a search has to follow at once.
    states: u64,
    wide_states: u64,
    /// The number of classes in the text, including nested ones.
    classes: u64,
    ignores_case: bool,
    /// The number of copies within each enclosing repetition.
    copies: Vec<u64>,
}

impl Size {
    fn copies(&self) -> u64 {
        self.copies.last().copied().unwrap_or(1)
    }

    fn add_class(&mut self, is_wide: bool) {
        self.classes += 1;
        self.wide_states = self.wide_states.saturating_add(if is_wide { self.copies() } else { 0 });
    }
}

impl Visitor for Size {
    type Output = Size;
    type Err = ();

    fn finish(self) -> Result<Size, ()> {
        Ok(self)
    }

    fn visit_pre(&mut self, syntax: &Ast) -> Result<(), ()> {
        self.states = self.states.saturating_add(self.copies());
        let flags = match syntax {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.ignores_case |= flags.is_some_and(|flags| flags.flag_state(Flag::CaseInsensitive) == Some(true));
        match syntax {
            Ast::Repetition(repetition) => {
                use RepetitionRange::{AtLeast, Bounded, Exactly};
                let count: u32 = match repetition.op.kind {
                    RepetitionKind::Range(Exactly(count) | AtLeast(count) | Bounded(_, count)) => {
                        count.max(1)
                    }
                    _ => 1,
                };
                self.copies.push(self.copies().saturating_mul(count.into()));
            }
            Ast::ClassUnicode(_) | Ast::ClassPerl(_) => self.add_class(true),
            Ast::ClassBracketed(_) => self.add_class(false),
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, syntax: &Ast) -> Result<(), ()> {
        self.copies.pop_if(|_| matches!(syntax, Ast::Repetition(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), ()> {
        match item {
            ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) | ClassSetItem::Bracketed(_) => {
                self.add_class(true)
            }
            ClassSetItem::Ascii(class) if class.negated => self.add_class(true),
            ClassSetItem::Range(range) if u32::from(range.end.c) > u32::from(range.start.c) + 256 => {
                self.add_class(true)
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), ()> {
        self.classes += 2;
        Ok(())
    }
}
