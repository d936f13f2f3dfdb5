//! Builds Lua values from JSON tokens, without recursion.

use std::borrow::Cow;

use mlua::{Either, Error, IntoLua, Lua, Result, Table, Value};
use smallvec::SmallVec;

use super::ARRAY_MARKER;
use super::lexer::{Lexer, Token};
use super::settings::{ON, Setting, Settings};
use crate::libraries::limits::STACK_SLOTS_MAX;
use crate::values::string;

pub(super) fn decode(lua: &Lua, text: &[u8], settings: Settings) -> Result<Value> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut array_metatable = None;
    if settings.get(Setting::MarkArrays) == ON {
        array_metatable.insert(lua.create_table_from([(ARRAY_MARKER, true)])?).set_readonly(true);
    }
    let mut parser = Parser {
        lua,
        lexer: Lexer::new(lua, text, settings.get(Setting::DecodeInvalidNumbers) == ON),
        open: SmallVec::new(),
        depth_max: STACK_SLOTS_MAX.min(settings.get(Setting::DecodeDepth) as usize),
        array_metatable,
    };
    let mut token: Token<'_> = parser.lexer.next_token()?;
    loop {
        token = match parser.begin(token)? {
            Begun::Open(first) => first,
            Begun::Complete(value) => match parser.complete(value)? {
                Begun::Open(next) => next,
                Begun::Complete(value) => match parser.lexer.next_token()? {
                    Token::End => return value.for_lua().into_lua(lua),
                    other => return Err(parser.unexpected(&other, "the end")),
                },
            },
        };
    }
}

/// A value that has been read. A string stays outside Lua until it is stored, so that mlua needs no handle for it.
enum Parsed<'a> {
    String(Cow<'a, [u8]>),
    Other(Value),
}

impl Parsed<'_> {
    fn for_lua(&self) -> impl IntoLua {
        match self {
            Parsed::String(bytes) => Either::Left(string(bytes)),
            Parsed::Other(value) => Either::Right(value),
        }
    }
}

enum Begun<'a> {
    /// The token must be the start of the next value of the innermost open table.
    Open(Token<'a>),
    Complete(Parsed<'a>),
}

/// The place of the next value in its table.
enum Slot<'a> {
    Index(usize),
    Key(Cow<'a, [u8]>),
}

struct Parser<'a> {
    lua: &'a Lua,
    lexer: Lexer<'a>,
    /// The tables that enclose the next value, outermost first.
    open: SmallVec<(Table, Slot<'a>), 4>,
    depth_max: usize,
    array_metatable: Option<Table>,
}

impl<'a> Parser<'a> {
    fn begin(&mut self, token: Token<'a>) -> Result<Begun<'a>> {
        Ok(Begun::Complete(Parsed::Other(match token {
            Token::String(string) => return Ok(Begun::Complete(Parsed::String(string))),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(boolean) => Value::Boolean(boolean),
            Token::Null => Value::NULL,
            Token::ObjectBegin => match (self.new_table()?, self.lexer.next_token()?) {
                (table, Token::ObjectEnd) => Value::Table(table),
                (table, key) => return self.begin_member(table, key),
            },
            Token::ArrayBegin => {
                let table = self.new_table()?;
                if self.array_metatable.is_some() {
                    table.set_metatable(self.array_metatable.clone())?;
                }
                match self.lexer.next_token()? {
                    Token::ArrayEnd => Value::Table(table),
                    first => {
                        self.open.push((table, Slot::Index(1)));
                        return Ok(Begun::Open(first));
                    }
                }
            }
            other => return Err(self.unexpected(&other, "value")),
        })))
    }

    /// Stores a value in its table, and likewise each table that ends after it. Returns the outermost value once that is complete.
    fn complete(&mut self, mut value: Parsed<'a>) -> Result<Begun<'a>> {
        while let Some((table, slot)) = self.open.pop() {
            match &slot {
                Slot::Index(index) => table.raw_seti(*index, value.for_lua())?,
                Slot::Key(key) => table.raw_set(string(key), value.for_lua())?,
            }
            value = match (slot, self.lexer.next_token()?) {
                (Slot::Index(_), Token::ArrayEnd) | (Slot::Key(_), Token::ObjectEnd) => {
                    Parsed::Other(Value::Table(table))
                }
                (Slot::Index(index), Token::Comma) => {
                    self.open.push((table, Slot::Index(index + 1)));
                    return self.lexer.next_token().map(Begun::Open);
                }
                (Slot::Key(_), Token::Comma) => {
                    let key = self.lexer.next_token()?;
                    return self.begin_member(table, key);
                }
                (Slot::Index(_), other) => return Err(self.unexpected(&other, "comma or array end")),
                (Slot::Key(_), other) => return Err(self.unexpected(&other, "comma or object end")),
            };
        }
        Ok(Begun::Complete(value))
    }

    fn begin_member(&mut self, object: Table, key: Token<'a>) -> Result<Begun<'a>> {
        let Token::String(key) = key else { return Err(self.unexpected(&key, "object key string")) };
        self.open.push((object, Slot::Key(key)));
        match self.lexer.next_token()? {
            Token::Colon => self.lexer.next_token().map(Begun::Open),
            other => Err(self.unexpected(&other, "colon")),
        }
    }

    fn new_table(&self) -> Result<Table> {
        let (depth, position) = (self.open.len() + 1, self.lexer.token_position());
        if depth > self.depth_max {
            let text = format!("Found too many nested data structures ({depth}) at character {position}");
            return Err(Error::runtime(text));
        }
        self.lua.create_table()
    }

    fn unexpected(&self, token: &Token<'_>, expected: &str) -> Error {
        let (found, position) = (token.name(), self.lexer.token_position());
        Error::runtime(format_args!("Expected {expected} but found {found} at character {position}"))
    }
}
