//! HyperLogLog sketches of 16,384 registers, in the two encodings of Redis.

use super::edit::Edit;
use crate::murmur::murmur_hash_64a;
use ringdove_commands::command::CommandError;
use ringdove_store::value::string::StringValue;
use smallvec::SmallVec;
use std::borrow::Cow;

const REGISTERS: usize = 1 << INDEX_BITS;
/// The number of hash bits that select the register. The remaining bits determine the register's value.
const INDEX_BITS: u32 = 14;
const VALUE_BITS: u32 = 64 - INDEX_BITS;
/// The length of the header, which consists of `HYLL`, the encoding, three zero bytes and the cached count.
const HEADER: usize = 16;
/// The highest bit of the last byte of the header says that the cached count is out of date.
const OUTDATED: u8 = 0x80;
/// The length of the dense encoding, which has 6 bits per register.
const DENSE: usize = REGISTERS * 6 / 8;
/// The maximum length of the sparse encoding, in bytes. Longer sketches use the dense encoding.
const SPARSE_MAX: usize = 3_000;
/// The largest register value that the sparse encoding can hold.
const SPARSE_VALUE_MAX: u8 = 32;

/// Consecutive registers with one value: the value and their number.
type Run = (u8, usize);

/// The registers of a stored sketch, in their encoding.
pub(super) enum Sketch<'a> {
    /// Four registers take three bytes, the lowest bits first.
    Dense(Cow<'a, [u8]>),
    /// Runs of equal values: `00nnnnnn` and `01nnnnnn nnnnnnnn` for zeros, and `1vvvvvnn` for other values.
    Sparse(Cow<'a, [u8]>),
}

impl<'a> Sketch<'a> {
    /// The sketch without any element.
    pub const EMPTY: Sketch<'static> = Sketch::Sparse(Cow::Borrowed(&[0x7f, 0xff]));

    /// Reads a stored sketch. No valid sketch has more than two bytes for each register, so the rest is not read.
    pub fn of(string: &StringValue<'a>) -> Result<Sketch<'a>, CommandError> {
        let body = || string.read(HEADER..HEADER + 2 * (REGISTERS + 1));
        if is_dense(string) {
            return Ok(Sketch::Dense(body()));
        }
        if string.len() < HEADER || string.bytes_at(0) != *b"HYLL\x01" {
            return Err(CommandError::Text(
                "WRONGTYPE Key is not a valid HyperLogLog string value.".to_owned(),
            ));
        }
        let body: Cow<'a, [u8]> = body();
        match runs(&body).map(|(_, count)| count).sum() {
            REGISTERS => Ok(Sketch::Sparse(body)),
            _ => Err(CommandError::Text("INVALIDOBJ Corrupted HLL object detected".to_owned())),
        }
    }

    /// The number of different elements.
    pub fn count(&self) -> u64 {
        let mut histogram: [u32; 64] = [0; 64];
        match self {
            Sketch::Dense(_) => return Registers::default().merged(self).count(),
            Sketch::Sparse(body) => {
                runs(body).for_each(|(value, count)| histogram[usize::from(value)] += count as u32)
            }
        }
        estimate(&histogram)
    }

    /// The stored form of the sketch with these elements. `None` if they raise no register.
    pub fn with(&self, elements: &[&[u8]]) -> Option<Vec<u8>> {
        let mut raised: SmallVec<(usize, u8), 8> =
            elements.iter().map(|element| register_of(element)).collect();
        raised.sort_unstable_by_key(|&(index, value)| (index, u8::MAX - value));
        raised.dedup_by_key(|&mut (index, _)| index);
        if let Sketch::Sparse(body) = self {
            let (mut old, mut run, mut end) = (runs(body), (0, 0), 0);
            raised.retain(|&(index, value)| {
                while end <= index {
                    run = old.next().unwrap_or((0, REGISTERS));
                    end += run.1;
                }
                value > run.0
            });
            if raised.is_empty() {
                return None;
            }
            if let Some(bytes) = raise_sparse(body, &raised) {
                return Some(bytes);
            }
        }
        let mut registers: Registers = Registers::default().merged(self);
        raised.retain(|&(index, value)| value > registers.0[index]);
        raised.iter().for_each(|&(index, value)| registers.0[index] = value);
        (!raised.is_empty()).then(|| registers.encode())
    }
}

/// Decodes the sparse encoding. A run that is cut off is longer than any sketch.
fn runs(body: &[u8]) -> impl Iterator<Item = Run> {
    let mut rest = body.iter().map(|&byte| usize::from(byte));
    std::iter::from_fn(move || {
        Some(match rest.next()? {
            byte @ ..0x40 => (0, byte + 1),
            byte @ ..0x80 => (0, rest.next().map_or(REGISTERS, |low| (byte & 0x3f) << 8 | low) + 1),
            byte => ((byte >> 2 & 0x1f) as u8 + 1, (byte & 3) + 1),
        })
    })
}

/// Encodes a sparse sketch after these registers, which are in ascending order, have got higher values.
fn raise_sparse(body: &[u8], mut raised: &[(usize, u8)]) -> Option<Vec<u8>> {
    let (mut writer, mut at) = (SparseWriter::new(body.len() + 4 * raised.len()), 0);
    for (old, count) in runs(body) {
        let end: usize = at + count;
        while let [(index, value), ref later @ ..] = *raised
            && index < end
        {
            writer.push((old, index - at));
            writer.push((value, 1));
            (at, raised) = (index + 1, later);
        }
        writer.push((old, end - at));
        at = end;
    }
    writer.finish()
}

/// Writes the sparse encoding, and joins neighbouring runs of one value.
struct SparseWriter {
    bytes: Vec<u8>,
    open: Run,
    fits: bool,
}

impl SparseWriter {
    fn new(body_bytes: usize) -> SparseWriter {
        SparseWriter { bytes: header(1, body_bytes), open: (0, 0), fits: true }
    }

    #[inline(always)]
    fn push(&mut self, (value, count): Run) {
        if value == self.open.0 {
            self.open.1 += count;
        } else if count > 0 {
            self.close();
            self.open = (value, count);
        }
    }

    #[inline(always)]
    fn close(&mut self) {
        match self.open {
            (_, 0) => {}
            (0, count @ ..=64) => self.bytes.push((count - 1) as u8),
            (0, count) => self.bytes.extend([0x40 | ((count - 1) >> 8) as u8, (count - 1) as u8]),
            (value @ ..=SPARSE_VALUE_MAX, count) => {
                let counts = (0..count).step_by(4).map(|done| (count - done).min(4));
                counts.for_each(|count| self.bytes.push(0x80 | (value - 1) << 2 | (count - 1) as u8));
            }
            _ => self.fits = false,
        }
    }

    /// Returns `None` if the sketch needs the dense encoding.
    fn finish(mut self) -> Option<Vec<u8>> {
        self.close();
        (self.fits && self.bytes.len() <= HEADER + SPARSE_MAX).then_some(self.bytes)
    }
}

/// Begins a stored sketch. The cached count is always marked as outdated.
fn header(encoding: u8, body_bytes: usize) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::with_capacity(HEADER + body_bytes);
    bytes.extend_from_slice(b"HYLL");
    bytes.push(encoding);
    bytes.resize(HEADER - 1, 0);
    bytes.push(OUTDATED);
    bytes
}

/// The values of all registers.
pub(super) struct Registers(Vec<u8>);

impl Default for Registers {
    fn default() -> Registers {
        Registers(vec![0; REGISTERS])
    }
}

impl Registers {
    /// Raises each register to its value in `sketch`.
    pub fn merged(mut self, sketch: &Sketch<'_>) -> Registers {
        match sketch {
            Sketch::Dense(body) => {
                for (own, packed) in self.0.as_chunks_mut::<8>().0.iter_mut().zip(body.as_chunks::<6>().0) {
                    let other: [u8; 8] = unpacked(packed);
                    *own = std::array::from_fn(|at| own[at].max(other[at]));
                }
            }
            Sketch::Sparse(body) => {
                let mut at: usize = 0;
                for (value, count) in runs(body) {
                    if value > 0 {
                        self.0[at..at + count].iter_mut().for_each(|own| *own = value.max(*own));
                    }
                    at += count;
                }
            }
        }
        self
    }

    /// The stored form, which is sparse if possible.
    pub fn encode(&self) -> Vec<u8> {
        // Each run takes at least one byte.
        let run_count: u16 = self.0.iter().zip(&self.0[1..]).map(|(one, next)| u16::from(one != next)).sum();
        let sparse = || {
            let mut writer = SparseWriter::new(2 * usize::from(run_count) + 2);
            self.0.chunk_by(|one, next| one == next).for_each(|run| writer.push((run[0], run.len())));
            writer.finish()
        };
        (usize::from(run_count) < SPARSE_MAX).then(sparse).flatten().unwrap_or_else(|| self.encode_densely())
    }

    fn encode_densely(&self) -> Vec<u8> {
        let mut bytes: Vec<u8> = header(0, DENSE);
        bytes.resize(HEADER + DENSE, 0);
        let pairs = bytes[HEADER..].as_chunks_mut::<6>().0.iter_mut().zip(self.0.as_chunks::<8>().0);
        pairs.for_each(|(to, values)| *to = packed(values));
        bytes
    }

    /// The number of different elements.
    pub fn count(&self) -> u64 {
        // Neighbours often have equal values, and would wait for each other in one histogram.
        let mut histograms: [[u32; 64]; 4] = [[0; 64]; 4];
        for values in self.0.as_chunks::<4>().0 {
            histograms
                .iter_mut()
                .zip(values)
                .for_each(|(counts, value)| counts[usize::from(value & 63)] += 1);
        }
        estimate(&std::array::from_fn(|value| histograms.iter().map(|counts| counts[value]).sum()))
    }
}

/// Ertl's estimator (arXiv 1702.01284, algorithm 6), for the number of registers with each value.
fn estimate(histogram: &[u32; 64]) -> u64 {
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    let of = |value: u32| f64::from(histogram[value as usize]);
    let m = REGISTERS as f64;
    let mut z = m * tau((m - of(VALUE_BITS + 1)) / m);
    for value in (1..=VALUE_BITS).rev() {
        z = (z + of(value)) * 0.5;
    }
    z += m * sigma(of(0) / m);
    (ALPHA * m * m / z).round() as u64
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if z == before {
            return z;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if z == before {
            return z / 3.0;
        }
    }
}

/// The index of an element's register, and the minimum value of that register once the element is added.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash_64a(element, 0xadc8_3b19);
    (hash as usize % REGISTERS, ((hash >> INDEX_BITS) | 1 << VALUE_BITS).trailing_zeros() as u8 + 1)
}

pub(super) fn is_dense(sketch: &StringValue<'_>) -> bool {
    sketch.len() == HEADER + DENSE && sketch.bytes_at(0) == *b"HYLL\0"
}

/// The changes with which the elements are added to a dense sketch. Most elements don't change a large sketch.
pub(super) fn add_to_dense(sketch: &StringValue<'_>, elements: &[&[u8]]) -> Edit {
    let mut edit: Edit = Edit::default();
    for (index, value) in elements.iter().map(|element| register_of(element)) {
        let at: usize = HEADER + index / 8 * 6;
        let mut values: [u8; 8] = unpacked(&edit.read(sketch, at));
        if values[index % 8] < value {
            values[index % 8] = value;
            edit.write(sketch, at, packed(&values));
        }
    }
    if !edit.is_empty() {
        edit.write(sketch, HEADER - 1, sketch.bytes_at::<1>(HEADER - 1).map(|byte| byte | OUTDATED));
    }
    edit
}

/// Moves eight fields of 6 bits together, in three steps that each halve the number of gaps.
#[inline(always)]
fn packed(values: &[u8; 8]) -> [u8; 6] {
    let word: u64 = u64::from_le_bytes(*values);
    let word: u64 = word & 0x003f_003f_003f_003f | (word & 0x3f00_3f00_3f00_3f00) >> 2;
    let word: u64 = word & 0x0000_0fff_0000_0fff | (word & 0x0fff_0000_0fff_0000) >> 4;
    let [a, b, c, d, e, f, ..] = (word & 0xff_ffff | word >> 32 << 24).to_le_bytes();
    [a, b, c, d, e, f]
}

/// The inverse of [`packed`].
#[inline(always)]
fn unpacked(&[a, b, c, d, e, f]: &[u8; 6]) -> [u8; 8] {
    let word: u64 = u64::from_le_bytes([a, b, c, 0, d, e, f, 0]);
    let word: u64 = word & 0x0000_0fff_0000_0fff | (word & 0x00ff_f000_00ff_f000) << 4;
    (word & 0x003f_003f_003f_003f | (word & 0x0fc0_0fc0_0fc0_0fc0) << 2).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn string(bytes: &[u8]) -> StringValue<'_> {
        StringValue::Whole { bytes, large: None }
    }

    fn read(bytes: &[u8]) -> Vec<u8> {
        Registers::default().merged(&Sketch::of(&string(bytes)).unwrap()).0
    }

    /// Adds an element to plain registers, and returns whether one has changed.
    fn add(registers: &mut Registers, element: &[u8]) -> bool {
        let (index, value) = register_of(element);
        let old = registers.0[index];
        registers.0[index] = old.max(value);
        value > old
    }

    #[test]
    fn the_lowest_bits_come_first() {
        assert_eq!(packed(&[1, 2, 3, 4, 63, 0, 0, 33]), [0x81, 0x30, 0x10, 0x3f, 0x00, 0x84]);
    }

    proptest! {
        #[test]
        fn sketches_are_read_as_they_were_written(elements in 0u32..6_000, first: u32) {
            let mut registers = Registers::default();
            (0..elements).for_each(|element| _ = add(&mut registers, &first.wrapping_add(element).to_le_bytes()));
            let (stored, dense) = (registers.encode(), registers.encode_densely());
            for bytes in [&stored, &dense] {
                prop_assert!(read(bytes) == registers.0);
                prop_assert_eq!(Sketch::of(&string(bytes)).unwrap().count(), registers.count());
            }
            for number in (first.wrapping_sub(10)..first.saturating_add(10)).step_by(2) {
                let elements = [number, number + 1].map(u32::to_le_bytes);
                let (elements, mut added) = ([&elements[0][..], &elements[1][..]], Registers(registers.0.clone()));
                let is_changed = add(&mut added, elements[0]) | add(&mut added, elements[1]);
                prop_assert!(Sketch::of(&string(&stored)).unwrap().with(&elements) == is_changed.then(|| added.encode()));
                let edit = add_to_dense(&string(&dense), &elements);
                prop_assert_eq!(edit.is_empty(), !is_changed);
                let edited: [u8; HEADER + DENSE] = edit.read(&string(&dense), 0);
                prop_assert!(edited[..] == added.encode_densely());
            }
            let error = (registers.count() as f64 - f64::from(elements)).abs() / f64::from(elements.max(100));
            prop_assert!(error < 0.05, "{} instead of {elements}", registers.count());
        }

        #[test]
        fn any_bytes_are_read_or_refused(mut bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            prop_assert!(Sketch::of(&string(&bytes)).is_err());
            bytes.splice(0..0, header(1, 0));
            if let Ok(sketch) = Sketch::of(&string(&bytes)) {
                prop_assert_eq!(sketch.count(), Registers::default().merged(&sketch).count());
            }
        }
    }
}
