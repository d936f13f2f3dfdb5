//! Checks and copies the expressions of a Lua 5.1 program.

use super::lexer::Kind;
use super::names::Operand;
use super::parser::{Parsed, Parser};
use super::{JOIN, JOINED_MAX};

const AND: u8 = 2;
const COMPARISON: u8 = 3;
const CONCATENATION: u8 = 4;
const UNARY: u8 = 7;
const POWER: u8 = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An expression that can be assigned to.
    Variable,
    Call,
    /// A number, or the result of arithmetic. Only a metamethod can make such a result a string.
    Number,
    Other,
}

/// The precedence of a binary operator, or 0 for any other token.
fn precedence(token: &[u8]) -> u8 {
    match token {
        b"or" => 1,
        b"and" => AND,
        b"<" | b">" | b"<=" | b">=" | b"==" | b"~=" => COMPARISON,
        b".." => CONCATENATION,
        b"+" | b"-" => 5,
        b"*" | b"/" | b"%" => 6,
        b"^" => POWER,
        _ => 0,
    }
}

/// Whether Luau certainly calls `pow` for this exponent, or gets the same result. For the constants 3 and 0.5, it uses
/// other instructions, so the translation hides such exponents from the compiler.
fn is_ordinary_exponent(code: &[u8]) -> bool {
    let code = code.trim_ascii();
    code.first().is_some_and(u8::is_ascii_digit)
        && str::from_utf8(code)
            .is_ok_and(|code| code.parse::<f64>().is_ok_and(|number| ![3.0, 0.5].contains(&number)))
}

impl<'a> Parser<'a> {
    pub fn expressions(&mut self) -> Parsed {
        self.expression()?;
        while self.accept(",")? {
            self.expression()?;
        }
        Ok(())
    }

    pub fn expression(&mut self) -> Parsed<Form> {
        self.operand(0)
    }

    /// Parses an expression whose binary operators have a higher precedence than `outer`.
    fn operand(&mut self, outer: u8) -> Parsed<Form> {
        self.nested(|parser| {
            let start = parser.out.len();
            let mut form = parser.term()?;
            while precedence(parser.token.text) > outer {
                form = match parser.token.text {
                    b".." => parser.concatenation(start)?,
                    _ => parser.binary(form)?,
                };
            }
            Ok(form)
        })
    }

    /// Translates a chain of `..`, whose first operand is the output from `start` on. The last argument of the call is
    /// the line for error messages.
    fn concatenation(&mut self, start: usize) -> Parsed<Form> {
        let operands = 1 + self.further_operands()?;
        let call = if operands <= JOINED_MAX { format!("{JOIN}{operands}(") } else { format!("{JOIN}(") };
        self.out.splice(start..start, call.into_bytes());
        self.out.extend_from_slice(format!(",{}) ", self.out_line).as_bytes());
        Ok(Form::Other)
    }

    /// Parses the rest of a chain of `..`, and returns the number of operands. Lua 5.1 counts each of them as a level.
    fn further_operands(&mut self) -> Parsed<usize> {
        self.copy()?;
        self.out.splice(self.out.len() - ".. ".len().., *b",");
        self.add_level()?;
        self.operand(CONCATENATION)?;
        Ok(1 + if self.token.text == b".." { self.nested(Self::further_operands)? } else { 0 })
    }

    fn binary(&mut self, left: Form) -> Parsed<Form> {
        let (operator, level) = (self.token.text, precedence(self.token.text));
        self.copy()?;
        self.add_level()?;
        if level <= AND {
            return self.conditional(|parser| parser.operand(level)).map(|_| Form::Other);
        }
        let start = self.out.len();
        let right = self.operand(if level == POWER { UNARY } else { level })?;
        if level == POWER && !is_ordinary_exponent(&self.out[start..]) {
            self.pass_through_call(start);
        }
        let (is_slow, form) = match level {
            // Strings are interned, so a test for equality compares addresses.
            COMPARISON if matches!(operator, b"==" | b"~=") => (false, Form::Other),
            COMPARISON => (left != Form::Number && right != Form::Number, Form::Other),
            // Arithmetic parses strings.
            _ => (left != Form::Number || right != Form::Number, Form::Number),
        };
        if is_slow {
            self.count_slow_operator(start);
        }
        Ok(form)
    }

    fn term(&mut self) -> Parsed<Form> {
        let line = self.token.line;
        let parsed = match (self.token.kind, self.token.text) {
            (Kind::Number, _) => return self.copy().map(|()| Form::Number),
            (Kind::String, _) | (_, b"nil" | b"true" | b"false") => self.copy(),
            (_, b"not" | b"-" | b"#") => return self.unary(),
            (_, b"...") => self.dots(),
            (_, b"{") => self.table(),
            (_, b"function") => self.copy().and_then(|()| self.function_body(line)),
            _ => return self.suffixed(),
        };
        parsed.map(|()| Form::Other)
    }

    fn unary(&mut self) -> Parsed<Form> {
        let operator = self.token.text;
        self.copy()?;
        let start = self.out.len();
        if self.operand(UNARY)? != Form::Number && operator == b"-" {
            self.count_slow_operator(start);
        }
        Ok(if operator == b"not" { Form::Other } else { Form::Number })
    }

    fn dots(&mut self) -> Parsed {
        if !self.function.is_variadic {
            return Err(self.token.error("cannot use '...' outside a vararg function"));
        }
        self.function.uses_dots = true;
        let start = self.out.len();
        self.copy()?;
        self.count_slow_operator(start);
        Ok(())
    }

    /// Parses a name or an expression in parentheses, followed by any indexes and calls.
    pub fn suffixed(&mut self) -> Parsed<Form> {
        let mut operand =
            if self.token.kind == Kind::Name { Operand::Variable(self.token.text) } else { Operand::Unnamed };
        let mut form = self.prefix()?;
        loop {
            let (parsed, next) = match (self.token.kind, self.token.text) {
                (_, b".") => (self.member(&mut operand), Form::Variable),
                (_, b"[") => (self.subscript(&mut operand), Form::Variable),
                (_, b":") => (self.member(&mut operand).and_then(|()| self.call(&mut operand)), Form::Call),
                (Kind::String, _) | (_, b"(" | b"{") => (self.call(&mut operand), Form::Call),
                _ => return Ok(form),
            };
            parsed?;
            self.add_level()?;
            form = next;
        }
    }

    fn prefix(&mut self) -> Parsed<Form> {
        let line = self.token.line;
        if self.token.kind == Kind::Name {
            self.function.uses_arg |= self.token.text == b"arg";
            self.variable().map(|()| Form::Variable)
        } else if self.accept("(")? {
            let form = if self.expression()? == Form::Number { Form::Number } else { Form::Other };
            self.close(")", "(", line).map(|()| form)
        } else {
            Err(self.token.error("unexpected symbol"))
        }
    }

    /// Parses `.name` or `:name` after `operand`. This function and the next two replace `operand` with their result.
    fn member(&mut self, operand: &mut Operand<'a>) -> Parsed {
        let is_method = self.token.text == b":";
        self.copy()?;
        let result = if is_method { Operand::Unnamed } else { Operand::Field(self.token.text) };
        self.names.note("index", self.token.line, std::mem::replace(operand, result));
        self.name()
    }

    fn subscript(&mut self, operand: &mut Operand<'a>) -> Parsed {
        self.names.note("index", self.token.line, std::mem::replace(operand, Operand::Unnamed));
        self.index()
    }

    fn call(&mut self, operand: &mut Operand<'a>) -> Parsed {
        self.names.note("call", self.out_line, std::mem::replace(operand, Operand::Unnamed));
        self.arguments()
    }

    fn index(&mut self) -> Parsed {
        self.copy()?;
        self.expression()?;
        self.expect("]")
    }

    fn arguments(&mut self) -> Parsed {
        let line = self.token.line;
        match (self.token.kind, self.token.text) {
            (Kind::String, _) => self.copy(),
            (_, b"{") => self.table(),
            (_, b"(") if line != self.out_line => {
                Err(self.token.error("ambiguous syntax (function call x new statement)"))
            }
            (_, b"(") => {
                self.copy()?;
                if self.token.text != b")" {
                    self.expressions()?;
                }
                self.close(")", "(", line)
            }
            _ => Err(self.token.error("function arguments expected")),
        }
    }

    fn table(&mut self) -> Parsed {
        let line = self.token.line;
        self.copy()?;
        while self.token.text != b"}" {
            self.field_key()?;
            self.expression()?;
            if !self.accept(",")? && !self.accept(";")? {
                break;
            }
        }
        self.close("}", "{", line)
    }

    /// Parses `[key] =` or `name =`, if the field of a table starts that way.
    fn field_key(&mut self) -> Parsed {
        if self.token.text == b"[" {
            self.index()?;
            self.expect("=")?;
        } else if self.token.kind == Kind::Name {
            let mut next = self.token.clone();
            next.advance()?;
            if next.text == b"=" {
                self.copy()?;
                self.copy()?;
            }
        }
        Ok(())
    }
}
