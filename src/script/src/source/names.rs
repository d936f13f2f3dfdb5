//! Adds the name of a variable to an error about indexing or calling a value, as Lua 5.1 does.
//!
//! Luau reports only the line of such an error. The source code is therefore parsed again, and the name is added if all
//! operations of that kind on that line apply to the same variable.

use super::parser;
use crate::shebang;

/// A line with more operations than this is not examined.
const OPERATIONS_MAX: usize = 64;

/// The expression that an operation applies to.
#[derive(Clone, Copy)]
pub(super) enum Operand<'a> {
    Variable(&'a [u8]),
    Field(&'a [u8]),
    Unnamed,
}

/// The local variables in scope, and the search for an operand.
#[derive(Default)]
pub(super) struct Names<'a> {
    pub locals: Vec<&'a [u8]>,
    /// The number of `locals` that belong to enclosing functions.
    pub outer_locals: usize,
    /// The operation to look for, which is `index` or `call`, and its line.
    wanted: Option<(&'a str, usize)>,
    /// The kind and the name of each operand that was found.
    found: Vec<Option<(&'static str, &'a [u8])>>,
}

impl<'a> Names<'a> {
    pub fn note(&mut self, operation: &str, line: usize, operand: Operand<'a>) {
        if self.wanted == Some((operation, line)) && self.found.len() <= OPERATIONS_MAX {
            self.found.push(match operand {
                Operand::Variable(name) => (self.locals.iter().rposition(|local| *local == name))
                    .map(|at| (if at < self.outer_locals { "upvalue" } else { "local" }, name)),
                Operand::Field(name) => Some(("field", name)),
                Operand::Unnamed => None,
            });
        }
    }
}

/// Rewrites a message such as `ERR user_script:3: attempt to index a nil value`. Returns `None` for other messages, and
/// if the variable is uncertain.
pub(crate) fn name_variable(source: &[u8], message: &[u8]) -> Option<String> {
    let (position, rest) = str::from_utf8(message).ok()?.split_once(": attempt to ")?;
    let line = position.strip_prefix("ERR user_")?.split_once(':')?.1.parse().ok()?;
    let (operation @ ("index" | "call"), value) = rest.split_once(" a ")? else { return None };
    let names = Names { wanted: Some((operation, line)), ..Names::default() };
    let found = parser::translate(shebang::strip(source), names).ok()?.names.found;
    let (kind, name) = (*found.first()?)?;
    (found.len() <= OPERATIONS_MAX && found.iter().all(|other| *other == found[0]))
        .then(|| format!("{position}: attempt to {operation} {kind} '{}' (a {value})", name.escape_ascii()))
}
