//! Converts the result of a script to a RESP reply.
//!
//! A small table can describe a huge reply, by containing another table many times. So the conversion keeps its own
//! stack, and pauses like the script itself. It never runs metamethods.

use crate::number;
use crate::sandbox::Sandbox;
use crate::watchdog::Cause;
use mlua::{Result, Table, Value};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::resp::{Proto, ReplyWriter};

/// A table at a greater depth becomes an error inside the reply. This limit also ends cycles.
const DEPTH_MAX: usize = 1000;
/// The fields that make a table something other than an array. The first field with a suitable value counts.
const TAGS: [&str; 7] = ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"];
/// Up to this length, visiting all keys of an array is usually cheaper than looking up each tag.
const SCANNED_LENGTH_MAX: usize = 8;

/// A sequence whose header has been written, but not all of its elements.
pub(crate) struct OpenTable {
    elements: Table,
    written: usize,
    length: usize,
    /// Where the header is, counted from the start of the reply.
    header: std::ops::Range<usize>,
}

pub(crate) struct Encoder<'a> {
    pub sandbox: &'a Sandbox,
    /// The client's protocol.
    pub proto: Proto,
    pub open: &'a mut Vec<OpenTable>,
    pub out: &'a mut Vec<u8>,
    /// Where the reply starts in `out`.
    pub start: usize,
}

impl Encoder<'_> {
    /// Writes a value. Of a table with elements, this only writes the header; [`Encoder::finish`] writes the rest.
    pub fn value(&mut self, value: Value) -> Result<()> {
        match value {
            Value::String(text) => {
                let text = text.as_bytes();
                self.check_room(text.len())?;
                self.writer().bulk(&text);
            }
            Value::Integer(integer) => self.integer(integer as f64),
            Value::Number(number) => self.integer(number),
            Value::Boolean(value) if self.sandbox.run_state.proto() == Proto::Resp3 => {
                self.writer().boolean(value)
            }
            Value::Boolean(true) => self.writer().integer(1),
            Value::Table(_) if self.open.len() >= DEPTH_MAX => {
                self.writer().error("ERR reached lua stack limit")
            }
            Value::Table(table) => self.table(table)?,
            _ => self.writer().null(),
        }
        self.check_room(0)
    }

    /// Writes the elements of the open tables. Returns false if the script must pause first.
    pub fn finish(&mut self) -> Result<bool> {
        while let Some(table) = self.open.last_mut() {
            if table.written == table.length {
                self.open.pop();
                continue;
            } else if self.sandbox.watchdog.step(&self.sandbox.lua)? {
                return Ok(false);
            }
            let element: Value = table.elements.raw_get(table.written + 1)?;
            if element.is_nil() {
                // An array ends at its first nil, which Lua's length operator may have skipped.
                table.length = table.written;
                let header = self.start + table.header.start..self.start + table.header.end;
                self.out.splice(header, format!("*{}\r\n", table.length).into_bytes());
            } else {
                table.written += 1;
                self.value(element)?;
            }
        }
        Ok(true)
    }

    /// Writes the reply for an error that the script did not catch. `origin` names the script and the line.
    pub fn failure(&mut self, message: &[u8], origin: &str) -> Result<()> {
        self.line(b'-', &[until_nul(message), origin.as_bytes()])
    }

    fn writer(&mut self) -> ReplyWriter<'_> {
        ReplyWriter::new(self.out, self.proto)
    }

    fn check_room(&self, additional: usize) -> Result<()> {
        if self.out.len() - self.start + additional > OPERATION_BYTES_MAX {
            return Err(self.sandbox.watchdog.abort(Cause::ReplySize));
        }
        Ok(())
    }

    /// A number outside the range becomes the smallest integer, as in Redis on x86-64.
    fn integer(&mut self, number: f64) {
        self.writer().integer(if number < i64::MAX as f64 { number as i64 } else { i64::MIN });
    }

    fn line(&mut self, kind: u8, parts: &[&[u8]]) -> Result<()> {
        self.out.push(kind);
        for part in parts {
            self.check_room(part.len() + 2)?;
            self.out.extend(without_line_breaks(part));
        }
        self.out.extend_from_slice(b"\r\n");
        Ok(())
    }

    fn table(&mut self, table: Table) -> Result<()> {
        let length = table.raw_len();
        // A scan also visits the empty slots of a table, and a reply may contain one inner table any number of times.
        let is_scanned: bool = self.open.is_empty() && (1..=SCANNED_LENGTH_MAX).contains(&length);
        if !is_scanned || !has_only_elements(&table, length) {
            for (tag, key) in TAGS.into_iter().zip(&self.sandbox.reply_tags) {
                let field: Value = table.raw_get(key)?;
                if !field.is_nil() && self.tagged(tag, field)? {
                    return Ok(());
                }
            }
        }
        self.open(table, length, |writer| writer.array(length));
        Ok(())
    }

    fn open(&mut self, elements: Table, length: usize, write_header: impl FnOnce(&mut ReplyWriter<'_>)) {
        let header_start = self.out.len() - self.start;
        write_header(&mut self.writer());
        self.open.push(OpenTable {
            elements,
            written: 0,
            length,
            header: header_start..self.out.len() - self.start,
        });
    }

    /// Writes a table that has the field `tag`. Returns false if the field's value does not suit the tag.
    fn tagged(&mut self, tag: &str, field: Value) -> Result<bool> {
        match (tag, field) {
            ("err", Value::String(text)) => {
                self.line(b'-', &[trim_line_breaks(until_nul(&text.as_bytes()))])?
            }
            ("ok", Value::String(text)) => self.line(b'+', &[until_nul(&text.as_bytes())])?,
            ("double", Value::Integer(integer)) => self.double(integer as f64),
            ("double", Value::Number(number)) => self.double(number),
            ("big_number", Value::String(digits)) => self.big_number(&digits.as_bytes())?,
            ("verbatim_string", Value::Table(fields)) => {
                match (fields.raw_get("format")?, fields.raw_get("string")?) {
                    (Value::String(format), Value::String(text)) => {
                        self.verbatim(&format.as_bytes(), &text.as_bytes())?
                    }
                    _ => return Ok(false),
                }
            }
            ("map" | "set", Value::Table(entries)) => self.map(&entries, tag == "set")?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn double(&mut self, number: f64) {
        let mut text = Vec::new();
        number::write_shortest(&mut text, if number.is_nan() { number.abs() } else { number });
        self.writer().decimal(&String::from_utf8_lossy(&text));
    }

    fn big_number(&mut self, digits: &[u8]) -> Result<()> {
        if self.proto == Proto::Resp3 {
            return self.line(b'(', &[digits]);
        }
        self.check_room(digits.len())?;
        self.writer().bulk(&without_line_breaks(digits).collect::<Vec<u8>>());
        Ok(())
    }

    fn verbatim(&mut self, format: &[u8], text: &[u8]) -> Result<()> {
        self.check_room(text.len())?;
        self.writer().verbatim(text);
        if self.proto == Proto::Resp3 {
            let at = self.out.len() - text.len() - "txt:\r\n".len();
            self.out.splice(at..at + 3, until_nul(format).iter().chain(b"   ").take(3).copied());
        }
        Ok(())
    }

    fn map(&mut self, entries: &Table, is_set: bool) -> Result<()> {
        let Sandbox { lua, watchdog, .. } = self.sandbox;
        let elements = lua.create_table()?;
        entries.for_each(|key: Value, value: Value| {
            watchdog.step(lua)?;
            elements.raw_push(key)?;
            if is_set { Ok(()) } else { elements.raw_push(value) }
        })?;
        let length = elements.raw_len();
        self.open(
            elements,
            length,
            |writer| if is_set { writer.set(length) } else { writer.map(length / 2) },
        );
        Ok(())
    }
}

/// Whether a table has at most `length` keys, all of which are integers.
fn has_only_elements(table: &Table, length: usize) -> bool {
    let mut keys = table.pairs::<Value, bool>().enumerate();
    keys.all(|(at, entry)| at < length && matches!(entry, Ok((Value::Integer(_), _))))
}

/// The tags as Lua strings, which saves interning them for each table.
pub(crate) fn create_tags(lua: &mlua::Lua) -> Result<Vec<mlua::LuaString>> {
    TAGS.into_iter().map(|tag| lua.create_string(tag)).collect()
}

/// Redis treats the texts of errors and statuses as C strings.
pub(crate) fn until_nul(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

fn trim_line_breaks(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

fn without_line_breaks(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(|&byte| if byte == b'\r' || byte == b'\n' { b' ' } else { byte })
}
