//! Errors in Olric's form. Its clients identify them by the first word.

pub(super) const KEY_NOT_FOUND: &str = "KEYNOTFOUND key not found";
pub(super) const KEY_FOUND: &str = "KEYFOUND key found";
pub(super) const KEY_TOO_LARGE: &str = "KEYTOOLARGE key too large";
pub(super) const NO_SUCH_LOCK: &str = "NOSUCHLOCK no such lock";
pub(super) const LOCK_NOT_ACQUIRED: &str = "LOCKNOTACQUIRED lock not acquired";
/// The error for a read-modify-write command that keeps failing because other clients change the key.
pub(super) const CONTENDED: &str =
    "OPERATIONTIMEOUT operation timeout: other clients keep changing the key; nothing was written";

/// The beginning of a partition's error for a value above the maximum length.
const VALUE_TOO_LONG: &str = "ERR string exceeds maximum allowed size";

/// A ringdove error in Olric's form. The text after the first word stays the same.
pub(crate) fn translate(error: &str) -> String {
    if error == ringdove_commands::op::MAP_DESTROYED {
        // The client retries by itself, and its node then looks the name up again.
        return error.to_owned();
    }
    let (word, text) = error.split_once(' ').unwrap_or((error, ""));
    let word = match word {
        // TRYAGAIN would make the client retry by itself, but this command has already waited for the maximum time.
        "INDOUBT" | "TRYAGAIN" => "OPERATIONTIMEOUT",
        "CLUSTERDOWN" => "CLUSTERQUORUM",
        "NOREPLICAS" => "WRITEQUORUM",
        "WRONGTYPE" => {
            return "WRONGTYPE the key holds a lock or another kind of value that this can't change"
                .to_owned();
        }
        _ if error.starts_with(VALUE_TOO_LONG) => "ENTRYTOOLARGE",
        other => other,
    };
    format!("{word} {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_begin_with_words_that_olrics_clients_know() {
        let check = |error: &str, expected: &str| {
            assert_eq!(translate(error), expected);
        };
        check("CLUSTERDOWN No primary answers", "CLUSTERQUORUM No primary answers");
        check("NOREPLICAS Not enough", "WRITEQUORUM Not enough");
        check("INDOUBT The write was sent", "OPERATIONTIMEOUT The write was sent");
        check("TRYAGAIN It moves", "OPERATIONTIMEOUT It moves");
        check(
            "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            "ENTRYTOOLARGE string exceeds maximum allowed size (proto-max-bulk-len)",
        );
        check("OOM command not allowed", "OOM command not allowed");
    }
}
