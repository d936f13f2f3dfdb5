//! The two ways in which Redis writes Lua's numbers as text.

use std::io::Write;

/// Appends `value` like C's `%.*g`, with a `precision` of 1 to 17 digits. Lua 5.1 uses 14 digits.
pub(crate) fn write(out: &mut Vec<u8>, value: f64, precision: usize) {
    if write_simple(out, value, 10u64.pow(precision as u32) - 1) {
        return;
    }
    let (digits, exponent) = split(&format!("{:.*e}", precision - 1, value.abs()));
    if (-4..precision as i32).contains(&exponent) {
        write_plain(out, &digits, exponent);
    } else {
        write_plain(out, &digits, 0);
        let _ = write!(out, "e{exponent:+03}");
    }
}

/// Appends the fewest digits that parse back to `value`, in the notation that Redis uses for the arguments of
/// `redis.call` and for doubles in replies.
pub(crate) fn write_shortest(out: &mut Vec<u8>, value: f64) {
    if write_simple(out, value, 1 << 62) {
        return;
    }
    let (digits, exponent) = split(&format!("{:e}", value.abs()));
    let last_digit_exponent = exponent + 1 - digits.len() as i32;
    if (-6..8).contains(&last_digit_exponent) || exponent.abs() < 4 {
        write_plain(out, &digits, exponent);
    } else {
        write_plain(out, &digits, 0);
        let _ = write!(out, "e{exponent:+}");
    }
}

/// Appends the sign. Also appends the rest, and returns true, if `value` is not finite or is an integer up to `integer_max`.
fn write_simple(out: &mut Vec<u8>, value: f64, integer_max: u64) -> bool {
    if value.is_sign_negative() {
        out.push(b'-');
    }
    let integer = value.abs() as u64;
    if integer <= integer_max && integer as f64 == value.abs() {
        out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes());
    } else if value.is_finite() {
        return false;
    } else {
        out.extend_from_slice(if value.is_nan() { b"nan" } else { b"inf" });
    }
    true
}

/// Splits scientific notation into the significant digits and the exponent of the first digit.
fn split(text: &str) -> (Vec<u8>, i32) {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    (
        mantissa.trim_end_matches('0').bytes().filter(u8::is_ascii_digit).collect(),
        exponent.parse().unwrap_or(0),
    )
}

fn write_plain(out: &mut Vec<u8>, digits: &[u8], exponent: i32) {
    let last = exponent + 1 - digits.len() as i32;
    for place in (last.min(0)..=exponent.max(0)).rev() {
        if place == -1 {
            out.push(b'.');
        }
        let digit = usize::try_from(exponent - place).ok().and_then(|index| digits.get(index));
        out.push(*digit.unwrap_or(&b'0'));
    }
}
