//! Builds Lua values from JSON tokens, without recursion.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::ARRAY_MARKER;
use super::lexer::{Lexer, Token};
use super::settings::{ON, Setting, Settings};
use crate::libraries::limits::STACK_SLOTS_MAX;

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
        open: Vec::new(),
        depth_max: STACK_SLOTS_MAX.min(settings.get(Setting::DecodeDepth) as usize),
        array_metatable,
    };
    let mut state = State::Begin(parser.lexer.next_token()?);
    loop {
        state = match state {
            State::Begin(token) => parser.begin(token)?,
            State::Complete(value) => match parser.open.pop() {
                Some((table, slot)) => parser.store(table, slot, value)?,
                None => match parser.lexer.next_token()? {
                    Token::End => return Ok(value),
                    other => return Err(parser.unexpected(&other, "the end")),
                },
            },
        };
    }
}

enum State {
    /// The token must be the start of a value.
    Begin(Token),
    /// The value has been read, and belongs into the innermost open table.
    Complete(Value),
}

/// The place of the next value in its table.
enum Slot {
    Index(usize),
    Key(LuaString),
}

struct Parser<'a> {
    lua: &'a Lua,
    lexer: Lexer<'a>,
    /// The tables that enclose the next value, outermost first.
    open: Vec<(Table, Slot)>,
    depth_max: usize,
    array_metatable: Option<Table>,
}

impl Parser<'_> {
    fn begin(&mut self, token: Token) -> Result<State> {
        Ok(State::Complete(match token {
            Token::String(string) => Value::String(string),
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
                        return Ok(State::Begin(first));
                    }
                }
            }
            other => return Err(self.unexpected(&other, "value")),
        }))
    }

    /// Stores a value in its table, and reads the comma or the bracket after the value.
    fn store(&mut self, table: Table, slot: Slot, value: Value) -> Result<State> {
        match &slot {
            Slot::Index(index) => table.raw_seti(*index, value)?,
            Slot::Key(key) => table.raw_set(key, value)?,
        }
        match (slot, self.lexer.next_token()?) {
            (Slot::Index(_), Token::ArrayEnd) | (Slot::Key(_), Token::ObjectEnd) => {
                Ok(State::Complete(Value::Table(table)))
            }
            (Slot::Index(index), Token::Comma) => {
                self.open.push((table, Slot::Index(index + 1)));
                self.lexer.next_token().map(State::Begin)
            }
            (Slot::Key(_), Token::Comma) => {
                let key = self.lexer.next_token()?;
                self.begin_member(table, key)
            }
            (Slot::Index(_), other) => Err(self.unexpected(&other, "comma or array end")),
            (Slot::Key(_), other) => Err(self.unexpected(&other, "comma or object end")),
        }
    }

    fn begin_member(&mut self, object: Table, key: Token) -> Result<State> {
        let Token::String(key) = key else { return Err(self.unexpected(&key, "object key string")) };
        self.open.push((object, Slot::Key(key)));
        match self.lexer.next_token()? {
            Token::Colon => self.lexer.next_token().map(State::Begin),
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

    fn unexpected(&self, token: &Token, expected: &str) -> Error {
        let (found, position) = (token.name(), self.lexer.token_position());
        Error::runtime(format_args!("Expected {expected} but found {found} at character {position}"))
    }
}
