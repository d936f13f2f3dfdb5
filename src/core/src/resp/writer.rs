//! Encoding replies.

use super::Proto;

/// Appends replies to `out` in the client's version of the protocol.
///
/// Types that RESP2 lacks are written as Redis writes them there: maps as flat arrays, nulls as
/// null bulks, doubles and verbatim strings as bulks, booleans as integers.
#[derive(Debug)]
pub struct ReplyWriter<'a> {
    /// The output buffer.
    pub out: &'a mut Vec<u8>,
    /// The client's version of the protocol.
    pub proto: Proto,
}

impl<'a> ReplyWriter<'a> {
    /// A writer that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, proto: Proto) -> ReplyWriter<'a> {
        ReplyWriter { out, proto }
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a simple string. `text` must not contain a line break.
    pub fn simple(&mut self, text: &str) {
        debug_assert!(!text.contains(['\r', '\n']));
        self.out.push(b'+');
        self.out.extend_from_slice(text.as_bytes());
        self.end_line();
    }

    /// Writes an error, starting with its code. Line breaks are replaced with spaces, because the text may quote client
    /// input.
    pub fn error(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// Like [`ReplyWriter::error`], for a text that may not be UTF-8.
    pub fn error_bytes(&mut self, text: &[u8]) {
        self.out.push(b'-');
        let clean = |&byte: &u8| if byte == b'\r' || byte == b'\n' { b' ' } else { byte };
        self.out.extend(text.iter().map(clean));
        self.end_line();
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        match value {
            0 => self.out.extend_from_slice(b":0\r\n"),
            1 => self.out.extend_from_slice(b":1\r\n"),
            _ => self.number_line(b':', value),
        }
    }

    /// Writes a count; beyond `i64::MAX` it is written as `i64::MAX`.
    pub fn count(&mut self, value: u64) {
        self.integer(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.bulk_inlined(bytes);
    }

    /// Writes bulk strings, and stops early once the output is longer than `len_max`.
    #[inline(always)]
    pub fn bulks<'b>(&mut self, strings: impl Iterator<Item = &'b [u8]>, len_max: usize) {
        for bytes in strings {
            self.bulk_inlined(bytes);
            if self.out.len() > len_max {
                return;
            }
        }
    }

    #[inline(always)]
    fn bulk_inlined(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + 24);
        match bytes.len() {
            // Most values have a two-digit length, so this case avoids general number formatting.
            len @ 10..100 => {
                let [tens, ones] = [len / 10, len % 10].map(|digit| b'0' + digit as u8);
                self.out.extend_from_slice(&[b'$', tens, ones, b'\r', b'\n']);
            }
            len => self.number_line(b'$', len as i64),
        }
        self.out.extend_from_slice(bytes);
        self.end_line();
    }

    /// Writes a bulk string that consists of `pieces`, whose total length must be `length`.
    pub fn bulk_of<'b>(&mut self, length: usize, pieces: impl Iterator<Item = &'b [u8]>) {
        self.out.reserve(length + 24);
        self.number_line(b'$', length as i64);
        pieces.for_each(|piece| self.out.extend_from_slice(piece));
        self.end_line();
    }

    /// Writes only the framing of a [`ReplyWriter::bulk`] of `length` bytes. Returns the offset in the output at which
    /// the caller must insert the bytes.
    pub fn bulk_framing(&mut self, length: usize) -> usize {
        self.number_line(b'$', length as i64);
        let at = self.out.len();
        self.end_line();
        at
    }

    /// A key of a map. The caller writes the value to the returned writer.
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    /// An array of bulk strings.
    pub fn bulk_array(&mut self, strings: impl ExactSizeIterator<Item: AsRef<[u8]>>) {
        self.array(strings.len());
        strings.for_each(|string| self.bulk(string.as_ref()));
    }

    /// A bulk string, or null if there is none.
    #[inline(always)]
    pub fn bulk_or_null(&mut self, string: Option<impl AsRef<[u8]>>) {
        match string {
            Some(string) => self.bulk(string.as_ref()),
            None => self.null(),
        }
    }

    /// Writes the null reply for a missing value.
    #[inline]
    pub fn null(&mut self) {
        self.out.extend_from_slice(match self.proto {
            Proto::Resp2 => b"$-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes the null reply for a missing array.
    pub fn null_array(&mut self) {
        self.out.extend_from_slice(match self.proto {
            Proto::Resp2 => b"*-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes the start of an array of `length` replies.
    pub fn array(&mut self, length: usize) {
        self.number_line(b'*', length as i64);
    }

    /// Writes the start of a push message with `length` entries: a message that answers no command, or is one of
    /// several replies to a command. RESP2 sends it as an array.
    pub fn push(&mut self, length: usize) {
        match self.proto {
            Proto::Resp2 => self.array(length),
            Proto::Resp3 => self.number_line(b'>', length as i64),
        }
    }

    /// Writes the header of a map. The caller must then write a key and a value for each of the `pairs` pairs.
    pub fn map(&mut self, pairs: usize) {
        match self.proto {
            Proto::Resp2 => self.number_line(b'*', (pairs * 2) as i64),
            Proto::Resp3 => self.number_line(b'%', pairs as i64),
        }
    }

    /// Writes the start of a set of `length` replies.
    pub fn set(&mut self, length: usize) {
        match self.proto {
            Proto::Resp2 => self.number_line(b'*', length as i64),
            Proto::Resp3 => self.number_line(b'~', length as i64),
        }
    }

    /// Writes a floating-point number in the notation of Redis 7.2 and later. Integers up to 2⁶² are written exactly.
    /// Other numbers get the fewest digits that parse back to the same value.
    pub fn double(&mut self, value: f64) {
        const INTEGER_MAX: f64 = (1u64 << 62) as f64;
        if value.abs() <= INTEGER_MAX && value == value as i64 as f64 {
            let is_minus_zero = value == 0.0 && value.is_sign_negative();
            let mut digits = itoa::Buffer::new();
            self.decimal(if is_minus_zero { "-0" } else { digits.format(value as i64) });
        } else if value.is_nan() {
            self.decimal("nan");
        } else {
            self.decimal(&shortest(value));
        }
    }

    /// Writes a floating-point number that is already formatted as `text`.
    pub fn decimal(&mut self, text: &str) {
        match self.proto {
            Proto::Resp2 => self.bulk(text.as_bytes()),
            Proto::Resp3 => {
                self.out.push(b',');
                self.out.extend_from_slice(text.as_bytes());
                self.end_line();
            }
        }
    }

    /// Writes a boolean.
    pub fn boolean(&mut self, value: bool) {
        match (self.proto, value) {
            (Proto::Resp2, _) => self.integer(i64::from(value)),
            (Proto::Resp3, true) => self.out.extend_from_slice(b"#t\r\n"),
            (Proto::Resp3, false) => self.out.extend_from_slice(b"#f\r\n"),
        }
    }

    /// Writes a human-readable text, to be shown as it is.
    pub fn verbatim(&mut self, text: &[u8]) {
        match self.proto {
            Proto::Resp2 => self.bulk(text),
            Proto::Resp3 => {
                self.number_line(b'=', (text.len() + 4) as i64);
                self.out.extend_from_slice(b"txt:");
                self.out.extend_from_slice(text);
                self.end_line();
            }
        }
    }

    #[inline]
    fn number_line(&mut self, kind: u8, value: i64) {
        let digit = |digit: i64| b'0' + digit as u8;
        match value {
            0..10 => self.out.extend_from_slice(&[kind, digit(value), b'\r', b'\n']),
            10..100 => {
                self.out.extend_from_slice(&[kind, digit(value / 10), digit(value % 10), b'\r', b'\n'])
            }
            _ => {
                self.out.push(kind);
                let mut digits = itoa::Buffer::new();
                self.out.extend_from_slice(digits.format(value).as_bytes());
                self.end_line();
            }
        }
    }

    #[inline]
    fn end_line(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// The shortest digits of a number, with an exponent if the plain notation would need many zeros or decimals.
fn shortest(value: f64) -> String {
    if (1e-3..1e19).contains(&value.abs()) && value.fract() != 0.0 {
        return value.to_string();
    }
    let scientific = format!("{value:e}");
    // The infinities have no exponent.
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    // The power of ten that the last digit stands for.
    let last = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-6..=7).contains(&last) { value.to_string() } else { format!("{mantissa}e{exponent:+}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(write: impl Fn(&mut ReplyWriter<'_>), resp2: &str, resp3: &str) {
        for (proto, expected) in [(Proto::Resp2, resp2), (Proto::Resp3, resp3)] {
            let mut out = Vec::new();
            write(&mut ReplyWriter::new(&mut out, proto));
            assert_eq!(out.escape_ascii().to_string(), expected.escape_default().to_string(), "{proto:?}");
        }
    }

    #[test]
    fn doubles_have_the_notation_of_redis() {
        for (given, text) in [
            ("0", "0"),
            ("-0", "-0"),
            ("-inf", "-inf"),
            ("inf", "inf"),
            ("nan", "nan"),
            ("-1.5e17", "-150000000000000000"),
            ("1700000000123456789", "1700000000123456768"),
            ("4611686018427387904", "4611686018427387904"),
            ("4611686018427388928", "4611686018427389000"),
            ("9e18", "9e+18"),
            ("1.2345678901234567e23", "123456789012345670000000"),
            ("1.2345678901234568e24", "1.2345678901234568e+24"),
            ("0.0012345678", "0.0012345678"),
            ("0.00012345", "1.2345e-4"),
            ("1e-6", "0.000001"),
            ("-1.5e-7", "-1.5e-7"),
            ("5e-324", "5e-324"),
        ] {
            let value: f64 = given.parse().expect("a number");
            check(|w| w.double(value), &format!("${}\r\n{text}\r\n", text.len()), &format!(",{text}\r\n"));
        }
    }

    #[test]
    fn both_versions() {
        check(|w| w.integer(-7), ":-7\r\n", ":-7\r\n");
        check(|w| w.integer(i64::MIN), ":-9223372036854775808\r\n", ":-9223372036854775808\r\n");
        check(|w| w.bulk(b"0123456789"), "$10\r\n0123456789\r\n", "$10\r\n0123456789\r\n");
        check(|w| w.null(), "$-1\r\n", "_\r\n");
        check(|w| w.null_array(), "*-1\r\n", "_\r\n");
        check(|w| w.map(2), "*4\r\n", "%2\r\n");
        check(|w| w.push(3), "*3\r\n", ">3\r\n");
        check(|w| w.set(3), "*3\r\n", "~3\r\n");
        check(|w| w.double(1.5), "$3\r\n1.5\r\n", ",1.5\r\n");
        check(|w| w.double(1e300), "$6\r\n1e+300\r\n", ",1e+300\r\n");
        check(|w| w.boolean(true), ":1\r\n", "#t\r\n");
        check(|w| w.verbatim(b"x"), "$1\r\nx\r\n", "=5\r\ntxt:x\r\n");
        check(|w| w.error("ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n");
    }
}
