//! The settings of an instance of `cjson`, and the functions that read and change them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use mlua::{IntoLua, Lua, MultiValue, Result, Value};

use crate::libraries::arguments::Arguments;

#[derive(Clone, Copy)]
pub(super) enum Setting {
    /// Whether an excessively sparse array becomes an object instead of an error.
    SparseConvert,
    /// An array is excessively sparse if its highest index exceeds this multiple of its entries. 0 turns the rule off.
    SparseRatio,
    /// An array is never excessively sparse if its highest index is at most this number.
    SparseSafe,
    EncodeDepth,
    DecodeDepth,
    /// The significant digits of an encoded number.
    Precision,
    /// This setting has no effect, because the encoder never keeps its buffer.
    KeepBuffer,
    /// Whether NaN and infinity are refused, written as words, or written as `null`.
    EncodeInvalidNumbers,
    DecodeInvalidNumbers,
    /// Whether decoded arrays are marked, so that an empty array is encoded as `[]` again.
    MarkArrays,
}

const SETTINGS: usize = Setting::MarkArrays as usize + 1;

pub(super) const OFF: u32 = 0;
pub(super) const ON: u32 = 1;

/// The name of each settings function, and the settings that are its parameters and its results.
pub(super) const FUNCTIONS: [(&str, &[Setting]); 8] = [
    ("encode_sparse_array", &[Setting::SparseConvert, Setting::SparseRatio, Setting::SparseSafe]),
    ("encode_max_depth", &[Setting::EncodeDepth]),
    ("decode_max_depth", &[Setting::DecodeDepth]),
    ("encode_number_precision", &[Setting::Precision]),
    ("encode_keep_buffer", &[Setting::KeepBuffer]),
    ("encode_invalid_numbers", &[Setting::EncodeInvalidNumbers]),
    ("decode_invalid_numbers", &[Setting::DecodeInvalidNumbers]),
    ("decode_array_with_array_mt", &[Setting::MarkArrays]),
];

/// The values that a setting can have.
enum Domain {
    Integer(RangeInclusive<i64>),
    /// The setting holds the index of a word. Booleans stand for the first two words.
    Words(&'static [&'static str]),
}

impl Setting {
    fn domain(self) -> Domain {
        match self {
            Self::SparseRatio | Self::SparseSafe => Domain::Integer(0..=i32::MAX.into()),
            Self::EncodeDepth | Self::DecodeDepth => Domain::Integer(1..=i32::MAX.into()),
            Self::Precision => Domain::Integer(1..=14),
            Self::EncodeInvalidNumbers => Domain::Words(&["off", "on", "null"]),
            Self::SparseConvert | Self::KeepBuffer | Self::DecodeInvalidNumbers | Self::MarkArrays => {
                Domain::Words(&["off", "on"])
            }
        }
    }

    fn parse(self, args: &Arguments<'_>, position: usize) -> Result<u32> {
        match (self.domain(), &args.values[position - 1]) {
            (Domain::Integer(range), _) => {
                match args.integer(position)? {
                    value if range.contains(&value) => Ok(value as u32),
                    // Redis always names the first argument in this message.
                    _ => Err(args
                        .error(1, format!("expected integer between {} and {}", range.start(), range.end()))),
                }
            }
            (Domain::Words(_), Value::Boolean(on)) => Ok(u32::from(*on)),
            (Domain::Words(words), _) => {
                let given = args.string(position)?.as_bytes();
                let index = words.iter().position(|word| word.as_bytes() == &*given).ok_or_else(|| {
                    let shown = String::from_utf8_lossy(&given[..given.len().min(128)]);
                    args.error(position, format_args!("invalid option '{shown}'"))
                })?;
                Ok(index as u32)
            }
        }
    }
}

/// The values of all settings of `cjson`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings([u32; SETTINGS]);

impl Default for Settings {
    fn default() -> Self {
        let mut values = [OFF; SETTINGS];
        values[Setting::SparseRatio as usize] = 2;
        values[Setting::SparseSafe as usize] = 10;
        values[Setting::EncodeDepth as usize] = 1000;
        values[Setting::DecodeDepth as usize] = 1000;
        values[Setting::Precision as usize] = 14;
        values[Setting::KeepBuffer as usize] = ON;
        values[Setting::DecodeInvalidNumbers as usize] = ON;
        Settings(values)
    }
}

impl Settings {
    pub(super) fn get(&self, setting: Setting) -> u32 {
        self.0[setting as usize]
    }
}

/// The settings that the functions of one instance share. The values are atomic only because functions must be `Send`.
#[derive(Clone)]
pub(crate) struct SharedSettings(Arc<[AtomicU32; SETTINGS]>);

impl Default for SharedSettings {
    fn default() -> Self {
        SharedSettings(Arc::new(Settings::default().0.map(AtomicU32::new)))
    }
}

impl SharedSettings {
    pub fn get(&self) -> Settings {
        Settings(std::array::from_fn(|index| self.0[index].load(Relaxed)))
    }

    pub fn set(&self, settings: Settings) {
        self.0.iter().zip(settings.0).for_each(|(cell, value)| cell.store(value, Relaxed));
    }

    /// Changes each setting whose argument is not nil, and returns the values of all the parameters.
    pub(super) fn configure(
        &self,
        lua: &Lua,
        parameters: &[Setting],
        args: &Arguments<'_>,
    ) -> Result<MultiValue> {
        if args.values.len() > parameters.len() {
            return Err(args.error(parameters.len() + 1, "found too many arguments"));
        }
        let mut results = MultiValue::new();
        for (position, &setting) in (1..).zip(parameters) {
            let cell = &self.0[setting as usize];
            if args.has(position) {
                cell.store(setting.parse(args, position)?, Relaxed);
            }
            results.push_back(match (setting.domain(), cell.load(Relaxed)) {
                (Domain::Integer(_), value) => Value::Number(value.into()),
                (Domain::Words(_), value @ (OFF | ON)) => Value::Boolean(value == ON),
                (Domain::Words(words), index) => words[index as usize].into_lua(lua)?,
            });
        }
        Ok(results)
    }
}
