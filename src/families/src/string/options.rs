//! The options of SET, MSETEX and GETEX, and expiry arguments in general.

use super::comparison::{Comparison, Operator};
use crate::arguments::integer;
use ringdove_commands::command::CommandError;

/// The unit and the origin of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpiryUnit {
    /// Seconds from now.
    Seconds,
    /// Milliseconds from now.
    Millis,
    /// Seconds since the Unix epoch.
    UnixSeconds,
    /// Milliseconds since the Unix epoch.
    UnixMillis,
}

/// Selects the set of options that a command accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grammar {
    /// SET: NX, XX, GET, KEEPTTL, expiries and comparisons.
    Set,
    /// MSETEX and ringdove's variants of SET: NX, XX, KEEPTTL and expiries.
    WriteOnly,
    /// GETEX: PERSIST and expiries.
    GetEx,
}

/// Parsed options.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SetOptions<'a> {
    pub nx: bool,
    pub xx: bool,
    pub get: bool,
    pub keep_ttl: bool,
    pub persist: bool,
    pub expiry: Option<(ExpiryUnit, &'a [u8])>,
    pub comparison: Option<Comparison<'a>>,
}

impl<'a> SetOptions<'a> {
    /// Parses the options, which follow the key and, for SET, the value.
    pub fn parse(options: &[&'a [u8]], grammar: Grammar) -> Result<SetOptions<'a>, CommandError> {
        let (set, reads) = (grammar != Grammar::GetEx, grammar == Grammar::Set);
        let mut parsed = SetOptions::default();
        let mut rest = options.iter();
        while let Some(option) = rest.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if set && is("NX") && !parsed.xx {
                parsed.nx = true;
            } else if set && is("XX") && !parsed.nx {
                parsed.xx = true;
            } else if reads && is("GET") {
                parsed.get = true;
            } else if set && is("KEEPTTL") && parsed.expiry.is_none() {
                parsed.keep_ttl = true;
            } else if !set && is("PERSIST") && parsed.expiry.is_none() {
                parsed.persist = true;
            } else if let Some(unit) = unit_of(option) {
                let other_unit = parsed.expiry.is_some_and(|(earlier, _)| earlier != unit);
                if other_unit || parsed.keep_ttl || parsed.persist {
                    return Err(CommandError::Syntax);
                }
                parsed.expiry = Some((unit, rest.next().ok_or(CommandError::Syntax)?));
            } else {
                let operator = Operator::parse(option).filter(|_| reads).ok_or(CommandError::Syntax)?;
                let comparison = Comparison { operator, operand: rest.next().ok_or(CommandError::Syntax)? };
                if parsed.comparison.replace(comparison).is_some_and(|earlier| earlier.operator != operator) {
                    return Err(CommandError::Syntax);
                }
            }
        }
        if parsed.comparison.is_some() && (parsed.nx || parsed.xx) {
            return Err(CommandError::Syntax);
        }
        Ok(parsed)
    }

    /// The absolute expiry in wall milliseconds, if one was given.
    pub fn expire_at(&self, now_ms: u64, command: &'static str) -> Result<Option<u64>, CommandError> {
        let Some((unit, amount)) = self.expiry else { return Ok(None) };
        positive_expiry(amount, unit, now_ms, command).map(Some)
    }
}

pub(crate) fn unit_of(option: &[u8]) -> Option<ExpiryUnit> {
    let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
    if is("EX") {
        Some(ExpiryUnit::Seconds)
    } else if is("PX") {
        Some(ExpiryUnit::Millis)
    } else if is("EXAT") {
        Some(ExpiryUnit::UnixSeconds)
    } else if is("PXAT") {
        Some(ExpiryUnit::UnixMillis)
    } else {
        None
    }
}

/// Converts an expiry argument, which must be positive, to an absolute wall-clock time in milliseconds.
pub(super) fn positive_expiry(
    amount: &[u8],
    unit: ExpiryUnit,
    now_ms: u64,
    command: &'static str,
) -> Result<u64, CommandError> {
    let amount = integer(amount)?;
    if amount <= 0 {
        return Err(CommandError::InvalidExpire(command));
    }
    let at_ms = expiry(amount, unit, now_ms, command)?;
    Ok(at_ms.unsigned_abs())
}

/// Converts an expiry argument to an absolute wall-clock time in milliseconds. The result may lie in the past, even
/// before the Unix epoch.
pub(crate) fn expiry(
    amount: i64,
    unit: ExpiryUnit,
    now_ms: u64,
    command: &'static str,
) -> Result<i64, CommandError> {
    let seconds = matches!(unit, ExpiryUnit::Seconds | ExpiryUnit::UnixSeconds);
    let relative = matches!(unit, ExpiryUnit::Seconds | ExpiryUnit::Millis);
    let millis = if seconds { amount.checked_mul(1_000) } else { Some(amount) };
    let base = if relative { i64::try_from(now_ms).unwrap_or(i64::MAX) } else { 0 };
    millis.and_then(|millis| millis.checked_add(base)).ok_or(CommandError::InvalidExpire(command))
}
