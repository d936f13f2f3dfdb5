//! The encoding of numbers in the values of a stream's elements (LEB128).

/// Encodes a number, and passes each byte to `push`.
#[inline]
pub(super) fn write(mut number: u64, mut push: impl FnMut(u8)) {
    while number > 0x7f {
        push(number as u8 | 0x80);
        number >>= 7;
    }
    push(number as u8);
}

/// Decodes a number and advances `rest`. Returns 0 if `rest` is empty.
#[inline]
pub(super) fn take(rest: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while shift < u64::BITS
        && let Some(&byte) = rest.split_off_first()
    {
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}
