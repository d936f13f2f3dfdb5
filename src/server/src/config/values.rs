//! The value types of individual settings. Each type has one parser, which is shared by flags, environment variables
//! and the configuration file.

use super::names::removed;
use crate::journal::SyncPolicy;
use ringdove_core::text::{Quoted, cleaned};
pub use ringdove_session::ServerMode;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A size in bytes, such as `512mb`, `2GiB`, `1.5g` or `4096`. For most settings, `0` means no limit.
///
/// The units are those of Redis: `k`, `m`, `g`, `t` are powers of 1,000; `kb`, `mb`, `gb`, `tb`
/// and `kib`, `mib`, `gib`, `tib` are powers of 1,024, as are `Ki`, `Mi`, `Gi`, `Ti` of Kubernetes. Case doesn't matter.
///
/// ```
/// use ringdove_server::config::ByteSize;
/// assert_eq!("512mb".parse::<ByteSize>().unwrap().0, 512 << 20);
/// assert_eq!("1.5k".parse::<ByteSize>().unwrap().0, 1_500);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        let wrong =
            || format!("{shown} is not a size: write a number and a unit, such as 512mb, 2GiB or 4096");
        let (number, unit) = split_unit(text);
        let factor: u64 = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" => 1_000,
            "m" => 1_000_000,
            "g" => 1_000_000_000,
            "t" => 1_000_000_000_000,
            "kb" | "ki" | "kib" => 1 << 10,
            "mb" | "mi" | "mib" => 1 << 20,
            "gb" | "gi" | "gib" => 1 << 30,
            "tb" | "ti" | "tib" => 1 << 40,
            _ => return Err(wrong()),
        };
        let too_large = || format!("{shown} is too large: the number of bytes must fit in 64 bits");
        if let Ok(whole) = number.parse::<u64>() {
            return whole.checked_mul(factor).map(ByteSize).ok_or_else(too_large);
        }
        if factor == 1 || !is_decimal(number) {
            return Err(wrong());
        }
        let bytes = number.parse::<f64>().map_err(|_| wrong())? * factor as f64;
        if bytes >= u64::MAX as f64 { Err(too_large()) } else { Ok(ByteSize(bytes as u64)) }
    }
}

impl fmt::Display for ByteSize {
    /// Uses the largest binary unit that fits, with at most one decimal place: `1.5 GiB`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
        let mut value = self.0 as f64;
        let mut unit = 0;
        while value >= 1024.0 && unit + 1 < UNITS.len() {
            value /= 1024.0;
            unit += 1;
        }
        if value.fract() < 0.05 {
            write!(f, "{value:.0} {}", UNITS[unit])
        } else {
            write!(f, "{value:.1} {}", UNITS[unit])
        }
    }
}

/// A duration in whole milliseconds, in the syntax of [humantime](https://docs.rs/humantime): `250ms`, `1.5s`, `2m`, `1h30m`, `7d`.
///
/// ```
/// use ringdove_server::config::Millis;
/// assert_eq!("1.5s".parse::<Millis>().unwrap(), Millis(1_500));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Millis(pub u64);

impl FromStr for Millis {
    type Err = String;

    fn from_str(text: &str) -> Result<Millis, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        // The library would read `5M` as five months.
        match humantime::parse_duration(&text.to_ascii_lowercase()).map(|span| span.as_millis()) {
            // Longer times are of no use, and calculations with them could overflow.
            Ok(3_200_000_000_001..) => Err(format!("{shown} is more than a century")),
            Ok(ms) => Ok(Millis(ms as u64)),
            Err(_) => Err(format!(
                "{shown} is not a duration: write a number and a unit, such as 250ms, 5s, 2m or 1h"
            )),
        }
    }
}

impl Millis {
    /// Parses a duration, or a number of seconds as `CONFIG SET` takes it.
    pub(super) fn or_seconds(text: &str) -> Result<Millis, String> {
        match cleaned(text).parse::<u32>() {
            Ok(seconds) => format!("{seconds}s").parse(),
            Err(_) => text.parse(),
        }
    }
}

impl From<Millis> for std::time::Duration {
    fn from(span: Millis) -> Self {
        std::time::Duration::from_millis(span.0)
    }
}

/// Splits `512mb` into `512` and `mb`.
fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

fn is_decimal(number: &str) -> bool {
    number.starts_with(|c: char| c.is_ascii_digit()) && number.matches('.').count() <= 1
}

/// A host name or address with a port, not resolved yet: `db1.lan:7379`, `10.0.0.7:7379`,
/// `[::1]:7379`. The brackets are optional, because a template such as `$(POD_IP):7379` cannot add them only for IPv6.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// A DNS name or an IP address (IPv6 without brackets). At most 253 bytes.
    pub host: String,
    /// The port. In a listening address, 0 selects a free port; elsewhere it is rejected.
    pub port: u16,
}

impl HostPort {
    /// Whether the address is reachable from this machine only: `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        match self.host.parse::<IpAddr>() {
            Ok(address) => address.is_loopback(),
            Err(_) => self.host.eq_ignore_ascii_case("localhost"),
        }
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPort, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        let wrong = || format!("{shown} is not HOST:PORT, such as db1.lan:7379 or [::1]:7379");
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => rest.split_once("]:").ok_or_else(wrong)?,
            None => text.rsplit_once(':').ok_or_else(wrong)?,
        };
        let is_v6 = text.starts_with('[') || host.contains(':');
        let is_name =
            |host: &str| host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'));
        let host_fits = if is_v6 { host.parse::<std::net::Ipv6Addr>().is_ok() } else { is_name(host) };
        if host.is_empty() || host.len() > 253 || !host_fits {
            return Err(wrong());
        }
        let port = port.parse().map_err(|_| wrong())?;
        Ok(HostPort { host: host.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// An IP address and port to listen on: `127.0.0.1:6379`, `[::]:6379`, `localhost:0`.
///
/// Host names other than `localhost` are rejected, because a name may resolve to several addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenAddress(pub std::net::SocketAddr);

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<ListenAddress, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        let numeric = match text.strip_prefix("localhost:") {
            Some(port) => format!("127.0.0.1:{port}"),
            None => text.to_owned(),
        };
        numeric.parse().map(ListenAddress).map_err(|_| {
            format!("{shown} is not an address to listen on, such as 127.0.0.1:6379, 0.0.0.0:6379 or [::]:6379 (port 0 picks a free one)")
        })
    }
}

/// A whole number from `MIN` to `MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded<const MIN: u32, const MAX: u32>(pub u32);

impl<const MIN: u32, const MAX: u32> FromStr for Bounded<MIN, MAX> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        match text.parse::<u32>() {
            Ok(number) if (MIN..=MAX).contains(&number) => Ok(Bounded(number)),
            _ => Err(format!("{shown} is not a whole number from {MIN} to {MAX}")),
        }
    }
}

/// How many partitions a cluster has: a power of two from 1 to 16,384.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionCount(pub u16);

impl FromStr for PartitionCount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        match text.parse::<u16>() {
            Ok(count) if count.is_power_of_two() && count <= ringdove_core::ids::PARTITION_COUNT_MAX => {
                Ok(PartitionCount(count))
            }
            _ => Err(format!("{shown} is not a power of two from 1 to 16384")),
        }
    }
}

/// The value of `--together`: the database whose keys are all kept in one partition. Only database 0 is accepted,
/// because every other database is always kept in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpreadDatabase;

impl FromStr for SpreadDatabase {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = cleaned(text);
        if text == "0" {
            Ok(SpreadDatabase)
        } else {
            Err(format!("{} is not 0: databases 1 to 15 are always kept together", Quoted(text)))
        }
    }
}

/// The name of a node, a zone or a cluster. It has 1 to 253 characters, like a host name, which may be ASCII letters,
/// digits, `-`, `_` or `.`. The name of a cluster has at most 64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label(pub String);

impl Label {
    /// Parses the name of a cluster, or of a master for Sentinel clients.
    pub(super) fn short(text: &str) -> Result<Label, String> {
        Label::parse(text, 64)
    }

    fn parse(text: &str, bytes_max: usize) -> Result<Label, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
        if text.is_empty() || text.len() > bytes_max || !text.bytes().all(fits) {
            return Err(format!(
                "{shown} is not a name: use 1 to {bytes_max} letters, digits, `-`, `_` or `.`"
            ));
        }
        Ok(Label(text.to_owned()))
    }
}

impl FromStr for Label {
    type Err = String;

    fn from_str(text: &str) -> Result<Label, String> {
        Label::parse(text, 253)
    }
}

/// A DNS name without a port, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostName(pub String);

impl FromStr for HostName {
    type Err = String;

    fn from_str(text: &str) -> Result<HostName, String> {
        let text: &str = cleaned(text);
        match rustls::pki_types::ServerName::try_from(text) {
            Ok(_) => Ok(HostName(text.trim_end_matches('.').to_ascii_lowercase())),
            Err(_) => {
                Err(format!("{} is not a host name such as db.example.com, without a port", Quoted(text)))
            }
        }
    }
}

/// A boolean setting: `true`, `yes`, `on` or `1`, and `false`, `no`, `off` or `0`. A flag without a value means `true`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Switch(pub bool);

impl FromStr for Switch {
    type Err = String;

    fn from_str(text: &str) -> Result<Switch, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(Switch(true)),
            "false" | "no" | "off" | "0" => Ok(Switch(false)),
            _ => Err(format!("{shown} is neither true nor false")),
        }
    }
}

impl FromStr for SyncPolicy {
    type Err = String;

    fn from_str(text: &str) -> Result<SyncPolicy, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        match text.to_ascii_lowercase().as_str() {
            "always" => Ok(SyncPolicy::Always),
            "everysec" => Ok(SyncPolicy::EverySecond),
            "no" => Ok(SyncPolicy::Never),
            _ => Err(format!("{shown} is not one of always, everysec, no")),
        }
    }
}

/// The format of each line of a node's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LineFormat {
    /// Each line has the time, level, target, message and fields. The output is coloured on a terminal.
    #[default]
    Text,
    /// Like `Text`, but without time and colours, for collectors such as journald that add their own.
    Plain,
    /// One JSON object per line, for log collectors. This also applies to standard output.
    Json,
}

impl FromStr for LineFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<LineFormat, String> {
        let text = cleaned(text);
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(LineFormat::Text),
            "plain" => Ok(LineFormat::Plain),
            "json" => Ok(LineFormat::Json),
            _ => Err(format!("{} is not one of text, plain, json", Quoted(text))),
        }
    }
}

/// The log filter: a level (`error`, `warn`, `info`, `debug`, `trace`) or directives such as
/// `info,ringdove_server=debug`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter(pub String);

impl FromStr for LogFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<LogFilter, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        if let Some(reason) = text.split(',').find_map(|directive| removed(directive.trim())) {
            return Err(reason);
        }
        if let Some(word) = super::log_filter::unknown_words(text).next() {
            return Err(format!(
                "{} is neither a log level nor a known target: use error, warn, info, debug or trace, or TARGET=LEVEL",
                Quoted(word)
            ));
        }
        match tracing_subscriber::EnvFilter::try_new(text) {
            Ok(_) => Ok(LogFilter(text.to_owned())),
            Err(error) => {
                Err(format!("{shown} is not a log filter such as info or info,ringdove=debug: {error}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_core::table::Survival;

    #[test]
    fn sizes() {
        let check = |text: &str, bytes: u64| assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        check("0", 0);
        check("4096", 4096);
        check("17b", 17);
        check("1k", 1_000);
        check("1kb", 1_024);
        check("512mb", 512 << 20);
        check("512MB", 512 << 20);
        check("2GiB", 2 << 30);
        check("2 GiB", 2 << 30);
        check("2Gi", 2 << 30);
        check("1.5gb", 3 << 29);
        check("3t", 3_000_000_000_000);
        check("18446744073709551615", u64::MAX);
    }

    #[test]
    fn refused_sizes_say_why() {
        for text in ["", "mb", "-1", "1x", "1.2.3mb", "1.5", "0x10", "nan", ".5mb", "1e3"] {
            let reason = text.parse::<ByteSize>().unwrap_err();
            assert!(reason.contains("is not a size"), "{text}: {reason}");
        }
        for text in ["18446744073709551616", "99999999tb", "99999999.5tb"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_binary_units() {
        let shown = |bytes: u64| ByteSize(bytes).to_string();
        assert_eq!(shown(0), "0 B");
        assert_eq!(shown(1023), "1023 B");
        assert_eq!(shown(1 << 20), "1 MiB");
        assert_eq!(shown(3 << 29), "1.5 GiB");
    }

    #[test]
    fn spans_need_a_unit() {
        for (text, ms) in [
            ("250ms", 250),
            ("1.5s", 1_500),
            ("'1.5 s'\r", 1_500),
            ("1.0005s", 1_000),
            ("2m", 120_000),
            ("2min", 120_000),
            ("2M", 120_000),
            ("1h", 3_600_000),
            ("1h30m", 5_400_000),
            ("0.5d", 43_200_000),
            ("0s", 0),
        ] {
            assert_eq!(text.parse(), Ok(Millis(ms)), "{text}");
        }
        assert_eq!(["300", "5m"].map(Millis::or_seconds), [Ok(Millis(300_000)), Ok(Millis(300_000))]);
        for text in ["5", "s", "-1s", "5 parsecs", "", "1..5s"] {
            assert!(text.parse::<Millis>().unwrap_err().contains("is not a duration"), "{text}");
        }
        assert!("99999999999d".parse::<Millis>().is_err());
    }

    #[test]
    fn host_and_port() {
        let check = |text: &str, host: &str, port: u16| {
            let parsed: HostPort = text.parse().unwrap();
            assert_eq!((parsed.host.as_str(), parsed.port), (host, port));
            assert_eq!(parsed.to_string(), text);
        };
        check("db1.lan:7379", "db1.lan", 7379);
        check("10.0.0.7:1", "10.0.0.7", 1);
        check("[::1]:7379", "::1", 7379);
        assert_eq!("fd00:10:244::5:7379".parse::<HostPort>(), "[fd00:10:244::5]:7379".parse());
        for text in
            ["", "db1", "db1:", ":7379", "::1", "fd00::5", "a:b:1", "[::1]", "a b:1", "db1:70000", "[x]:1"]
        {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
        assert!("localhost:1".parse::<HostPort>().unwrap().is_loopback());
        assert!("127.0.0.9:1".parse::<HostPort>().unwrap().is_loopback());
        assert!(!"0.0.0.0:1".parse::<HostPort>().unwrap().is_loopback());
        assert!(!"db1.lan:1".parse::<HostPort>().unwrap().is_loopback());
    }

    #[test]
    fn counts_and_words() {
        assert_eq!("1024".parse(), Ok(PartitionCount(1024)));
        for text in ["0", "1000", "32768", "x"] {
            assert!(text.parse::<PartitionCount>().is_err(), "{text}");
        }
        assert!("9".parse::<Bounded<1, 8>>().unwrap_err().contains("from 1 to 8"));
        assert!("two words".parse::<Label>().is_err());
        assert!("".parse::<Label>().is_err());
        assert_eq!("off".parse(), Ok(Switch(false)));
        assert_eq!("allkeys-lru".parse(), Ok(crate::config::EvictionPolicy::AllKeysLru));
        assert_eq!("takeover".parse(), Ok(Survival::Takeover));
        assert_eq!("ALLKEYS-LRU".parse(), Ok(crate::config::EvictionPolicy::AllKeysLru));
        assert_eq!("Majority".parse(), Ok(Survival::Majority));
        assert_eq!(["PLAIN", "Json"].map(str::parse), [Ok(LineFormat::Plain), Ok(LineFormat::Json)]);
        assert!("ringdove=loud".parse::<LogFilter>().is_err());
    }
}
