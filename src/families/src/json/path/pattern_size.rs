//! Estimates the work of a regular expression from its syntax.

use regex_syntax::ast::{
    Ast, ClassPerlKind, ClassSetBinaryOp, ClassSetItem, Flag, RepetitionKind, RepetitionRange, Visitor, visit,
};
use std::convert::Infallible;

/// The steps for preparing a state, for looking up a class, and for finding the other cases of a character in a class.
const STATE_STEPS: u64 = 2_000;
const CLASS_STEPS: u64 = 10_000;
const FOLD_STEPS: u64 = 18;

/// Bounds on the characters in any class, in `\w`, and in `\d`, `\s` or a class of ASCII.
const ALL_CHARACTERS: u64 = char::MAX as u64;
const WORD_CHARACTERS: u64 = 200_000;
const FEW_CHARACTERS: u64 = 1_000;

/// Measures a pattern in which each counted repetition is written out.
#[derive(Default)]
pub(super) struct Size {
    /// The most states that a search has to follow at once.
    pub states: u64,
    /// The number of classes in the text, including nested ones.
    classes: u64,
    /// How often a class is extended by the other cases of its characters, if the pattern ignores case.
    folds: u64,
    /// The characters of the classes that are extended.
    characters: u64,
    ignores_case: bool,
    /// The number of copies within each enclosing repetition.
    copies: Vec<u64>,
}

impl Size {
    pub fn of(syntax: &Ast) -> Size {
        let Ok(size) = visit(syntax, Size::default());
        size
    }

    /// The work of compiling, apart from the work that the size of the result shows.
    pub fn steps(&self) -> u64 {
        let folded: u64 =
            if self.ignores_case { self.folds * self.characters.min(ALL_CHARACTERS) } else { 0 };
        self.states
            .saturating_mul(STATE_STEPS)
            .saturating_add(self.classes * CLASS_STEPS + folded * FOLD_STEPS)
    }

    fn copies(&self) -> u64 {
        self.copies.last().copied().unwrap_or(1)
    }

    fn add_class(&mut self, folds: u64, characters: u64) {
        self.classes += 1;
        self.folds += folds;
        self.characters += characters;
    }
}

impl Visitor for Size {
    type Output = Size;
    type Err = Infallible;

    fn finish(self) -> Result<Size, Infallible> {
        Ok(self)
    }

    fn visit_pre(&mut self, syntax: &Ast) -> Result<(), Infallible> {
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
            Ast::ClassPerl(_) => self.add_class(0, 0),
            Ast::ClassUnicode(_) => self.add_class(1, ALL_CHARACTERS),
            Ast::ClassBracketed(_) => self.add_class(1, 0),
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, syntax: &Ast) -> Result<(), Infallible> {
        self.copies.pop_if(|_| matches!(syntax, Ast::Repetition(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        match item {
            ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => self.add_class(1, ALL_CHARACTERS),
            ClassSetItem::Perl(class) if class.negated => self.add_class(0, ALL_CHARACTERS),
            ClassSetItem::Ascii(class) if class.negated => self.add_class(0, ALL_CHARACTERS),
            ClassSetItem::Perl(class) if class.kind == ClassPerlKind::Word => {
                self.add_class(0, WORD_CHARACTERS)
            }
            ClassSetItem::Perl(_) | ClassSetItem::Ascii(_) => self.add_class(0, FEW_CHARACTERS),
            ClassSetItem::Range(range) => {
                self.characters += u64::from(range.end.c).abs_diff(range.start.c.into())
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        self.add_class(2, 0);
        Ok(())
    }
}
