//! Output in which each line is a JSON object, for programs that collect logs.

use serde::Serialize;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// A line that isn't a log event, with the same fields as one.
#[derive(Serialize)]
struct Line<'a> {
    timestamp: String,
    level: &'a str,
    message: &'a str,
}

/// Switches all further output of this process to JSON.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Whether lines are JSON objects.
pub fn are_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// The JSON object for a line of text, without a line end.
pub fn object(level: &str, text: &str) -> String {
    let mut timestamp = String::new();
    // Writing to a string can't fail.
    let _infallible = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    serde_json::to_string(&Line { timestamp, level, message: text.trim_end() })
        .expect("texts can be written as JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_becomes_one_line() {
        let object = object("WARN", "a \"b\"\nc\u{1b}\n");
        assert!(!object.contains('\n'), "{object}");
        let value: serde_json::Value = serde_json::from_str(&object).unwrap();
        assert_eq!(
            (value["level"].as_str(), value["message"].as_str()),
            (Some("WARN"), Some("a \"b\"\nc\u{1b}"))
        );
        assert!(
            value["timestamp"].as_str().is_some_and(|time| time.starts_with("20") && time.ends_with('Z'))
        );
    }
}
