//! PFADD, PFCOUNT and PFMERGE, which estimate the number of distinct elements with a HyperLogLog sketch of 16,384
//! registers.
//!
//! Sketches are strings in Redis's format, so they can be moved between ringdove and Redis.

use super::edit::Edit;
use super::entry::string_at;
use crate::estimates;
use ringdove_commands::command::{
    CommandError, CommandSpec, Events, Execution, Flags, Group, KEY_STEPS, KeyUse, Misses, Route,
};
use ringdove_core::key_spec::{Changes as Changed, KeySpec};
use ringdove_store::Value;
use ringdove_store::value::string::StringValue;

const WRITE: Flags = Flags::WRITE.and(Flags::DENYOOM);
const H: Group = Group::of_strings("hyperloglog", "@hyperloglog");

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(H, "pfadd", -2, WRITE.and(Flags::FAST), pfadd, "2.8.9", "Record elements in a HyperLogLog; returns 1 if that created or changed the HyperLogLog, or else 0")
        .with_key_use(KeyUse::INSERT)
        .with_events(Events::Changed("pfadd")),
    CommandSpec::key(H, "pfcount", -2, Flags::READONLY.and(Flags::METERED), pfcount, "2.8.9", "Estimate how many distinct elements the named HyperLogLogs have recorded together").with_keys(KeySpec::ALL).with_route(Route::Copies)
        .with_key_use(KeyUse::CACHE)
        .with_work(estimates::SKETCHES),
    CommandSpec::key(H, "pfmerge", -2, WRITE.and(Flags::METERED), pfmerge, "2.8.9", "Extend the destination HyperLogLog by everything that the sources have recorded")
        .with_key_use(KeyUse::MERGE)
        .with_work(estimates::SKETCHES)
        .with_keys(KeySpec::ALL)
        .with_changes(Changed::First)
        .with_events(Events::Changed("pfadd"))
        .with_misses(Misses::AllKeys),
];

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

/// The values of all registers.
struct Registers(Vec<u8>);

impl Registers {
    fn new() -> Registers {
        Registers(vec![0; REGISTERS])
    }

    /// Reads a stored sketch. No valid sketch has more than two bytes for each register, so the rest is not read.
    fn of(sketch: &StringValue<'_>) -> Result<Registers, CommandError> {
        Registers::parse(&sketch.read(0..HEADER + 2 * (REGISTERS + 1)))
    }

    fn parse(bytes: &[u8]) -> Result<Registers, CommandError> {
        let invalid =
            || CommandError::Text("WRONGTYPE Key is not a valid HyperLogLog string value.".to_owned());
        let Some((header, body)) = bytes.split_at_checked(HEADER) else { return Err(invalid()) };
        match header {
            [b'H', b'Y', b'L', b'L', 0, ..] if body.len() == DENSE => Ok(Registers::dense(body)),
            [b'H', b'Y', b'L', b'L', 1, ..] => Registers::sparse(body)
                .ok_or_else(|| CommandError::Text("INVALIDOBJ Corrupted HLL object detected".to_owned())),
            _ => Err(invalid()),
        }
    }

    fn dense(body: &[u8]) -> Registers {
        Registers(body.as_chunks().0.iter().flat_map(unpacked).collect())
    }

    /// Decodes the sparse encoding, which consists of runs of equal values: `00nnnnnn` and `01nnnnnn nnnnnnnn` for
    /// zeros, and `1vvvvvnn` for other values.
    fn sparse(body: &[u8]) -> Option<Registers> {
        let mut values = Vec::with_capacity(REGISTERS);
        let mut rest = body.iter();
        while let Some(&byte) = rest.next() {
            let (value, count) = match byte >> 6 {
                0 => (0, usize::from(byte & 0x3f) + 1),
                1 => (0, (usize::from(byte & 0x3f) << 8 | usize::from(*rest.next()?)) + 1),
                _ => ((byte >> 2 & 0x1f) + 1, usize::from(byte & 3) + 1),
            };
            if values.len() + count > REGISTERS {
                return None;
            }
            values.resize(values.len() + count, value);
        }
        (values.len() == REGISTERS).then_some(Registers(values))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER + SPARSE_MAX + 2);
        bytes.extend_from_slice(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0");
        bytes.push(OUTDATED);
        for run in self.0.chunk_by(|a, b| a == b) {
            let value = run[0];
            if value > SPARSE_VALUE_MAX || bytes.len() > HEADER + SPARSE_MAX {
                return self.encode_densely();
            }
            match run.len() - 1 {
                more if value == 0 && more < 64 => bytes.push(more as u8),
                more if value == 0 => bytes.extend([0x40 | (more >> 8) as u8, more as u8]),
                _ => bytes.extend(run.chunks(4).map(|run| 0x80 | (value - 1) << 2 | (run.len() - 1) as u8)),
            }
        }
        if bytes.len() > HEADER + SPARSE_MAX { self.encode_densely() } else { bytes }
    }

    fn encode_densely(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER + DENSE);
        bytes.extend_from_slice(b"HYLL\0\0\0\0\0\0\0\0\0\0\0");
        bytes.push(OUTDATED);
        bytes.extend(self.0.as_chunks().0.iter().flat_map(packed));
        bytes
    }

    /// Adds an element. Returns true if a register changed.
    fn add(&mut self, element: &[u8]) -> bool {
        let (index, value) = register_of(element);
        let register = &mut self.0[index];
        let is_larger = value > *register;
        if is_larger {
            *register = value;
        }
        is_larger
    }

    fn merge(&mut self, other: &Registers) {
        self.0.iter_mut().zip(&other.0).for_each(|(mine, other)| *mine = (*mine).max(*other));
    }

    /// The number of different elements, by Ertl's estimator (arXiv 1702.01284, algorithm 6).
    fn count(&self) -> u64 {
        const ALPHA: f64 = 0.721_347_520_444_481_7;
        let mut histogram = [0u32; 64];
        self.0.iter().for_each(|value| histogram[usize::from(*value)] += 1);
        let of = |value: u32| f64::from(histogram[value as usize]);
        let m = REGISTERS as f64;
        let mut z = m * tau((m - of(VALUE_BITS + 1)) / m);
        for value in (1..=VALUE_BITS).rev() {
            z = (z + of(value)) * 0.5;
        }
        z += m * sigma(of(0) / m);
        (ALPHA * m * m / z).round() as u64
    }
}

/// The index of an element's register, and the minimum value of that register once the element is added.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash_64a(element, 0xadc8_3b19);
    (hash as usize % REGISTERS, ((hash >> INDEX_BITS) | 1 << VALUE_BITS).trailing_zeros() as u8 + 1)
}

fn is_dense(sketch: &StringValue<'_>) -> bool {
    sketch.len() == HEADER + DENSE && sketch.bytes_at(0) == *b"HYLL\0"
}

/// The changes with which the elements are added to a dense sketch. Most elements don't change a large sketch.
fn add_to_dense(sketch: &StringValue<'_>, elements: &[&[u8]]) -> Edit {
    let mut edit: Edit = Edit::default();
    for (index, value) in elements.iter().map(|element| register_of(element)) {
        let at: usize = HEADER + index / 4 * 3;
        let mut four: [u8; 4] = unpacked(&edit.read(sketch, at));
        if four[index % 4] < value {
            four[index % 4] = value;
            edit.write(sketch, at, packed(&four));
        }
    }
    if !edit.is_empty() {
        edit.write(sketch, HEADER - 1, sketch.bytes_at::<1>(HEADER - 1).map(|byte| byte | OUTDATED));
    }
    edit
}

fn packed(four: &[u8; 4]) -> [u8; 3] {
    let [low, middle, high, _] =
        four.iter().rev().fold(0u32, |word, value| word << 6 | u32::from(*value)).to_le_bytes();
    [low, middle, high]
}

/// Four registers take three bytes, the lowest bits first.
fn unpacked(bytes: &[u8; 3]) -> [u8; 4] {
    let word = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
    [0, 6, 12, 18].map(|shift| (word >> shift & 63) as u8)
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

fn murmur_hash_64a(bytes: &[u8], seed: u64) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    const R: u32 = 47;
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(M);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let mut word = u64::from_le_bytes(*word).wrapping_mul(M);
        word ^= word >> R;
        hash = (hash ^ word.wrapping_mul(M)).wrapping_mul(M);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(M);
    }
    hash = (hash ^ (hash >> R)).wrapping_mul(M);
    hash ^ (hash >> R)
}

fn pfadd(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let default_expiry = e.default_expiry();
    let view = string_at(e.keys, key)?;
    if let Some(view) = view.filter(|view| is_dense(&view.value)) {
        let (edit, expire_at_ms) = (add_to_dense(&view.value, &e.args[2..]), view.expire_at_ms);
        if !edit.is_empty() {
            edit.store(e, key, 0, expire_at_ms)?;
        }
        e.reply.integer(i64::from(!edit.is_empty()));
        return Ok(());
    }
    let mut registers = view.map_or_else(|| Ok(Registers::new()), |view| Registers::of(&view.value))?;
    // Add every element, even after an earlier one has changed a register.
    let changed = e.args[2..].iter().filter(|element| registers.add(element)).count();
    let is_changed = changed > 0 || view.is_none();
    if is_changed {
        let expire_at_ms = view.map_or(default_expiry, |view| view.expire_at_ms);
        e.put_string(key, Value::string(&registers.encode()), expire_at_ms);
    }
    e.reply.integer(i64::from(is_changed));
    Ok(())
}

/// Merges the sketches at all keys from argument `first` on.
fn merged(e: &mut Execution<'_, '_>, first: usize) -> Result<Registers, CommandError> {
    let mut all = Registers::new();
    for at in first..e.args.len() {
        let key = e.key(at);
        if let Some(view) = string_at(e.keys, key)? {
            all.merge(&Registers::of(&view.value)?);
            if at > first {
                e.spend(KEY_STEPS)?;
            }
        }
    }
    Ok(all)
}

fn pfcount(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let count = merged(e, 1)?.count();
    e.reply.count(count);
    Ok(())
}

fn pfmerge(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let target = e.key(1);
    let all = merged(e, 1)?;
    let default_expiry = e.default_expiry();
    let expire_at_ms = string_at(e.keys, target)?.map_or(default_expiry, |view| view.expire_at_ms);
    e.put_string(target, Value::string(&all.encode()), expire_at_ms);
    e.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sketches_are_read_as_they_were_written(elements in 0u32..6_000, first: u32) {
            let mut registers = Registers::new();
            (0..elements).for_each(|element| {
                registers.add(&first.wrapping_add(element).to_le_bytes());
            });
            for bytes in [registers.encode(), registers.encode_densely()] {
                prop_assert!(Registers::parse(&bytes).is_ok_and(|read| read.0 == registers.0));
            }
            let dense = registers.encode_densely();
            for element in (first.wrapping_sub(50)..first.saturating_add(50)).map(u32::to_le_bytes) {
                let (sketch, mut added) = (StringValue::Whole { bytes: &dense, large: None }, Registers(registers.0.clone()));
                let edit = add_to_dense(&sketch, &[&element]);
                prop_assert_eq!(edit.is_empty(), !added.add(&element));
                let edited: [u8; HEADER + DENSE] = edit.read(&sketch, 0);
                prop_assert!(edited[..] == added.encode_densely());
            }
            let error = (registers.count() as f64 - f64::from(elements)).abs() / f64::from(elements.max(100));
            prop_assert!(error < 0.05, "{} instead of {elements}", registers.count());
        }

        #[test]
        fn any_bytes_are_read_or_refused(mut bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let _ = Registers::parse(&bytes);
            bytes.splice(0..0, *b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0");
            let _ = Registers::parse(&bytes);
        }
    }
}
