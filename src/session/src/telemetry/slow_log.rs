//! The slow log: the latest slow commands, as SLOWLOG shows them.

use ringdove_commands::command::is_secret;
use std::collections::VecDeque;
use std::io::Write;
use std::net::SocketAddr;

/// Maximum number of arguments that are shown of a command, its name included.
const ARGS_MAX: usize = 32;
/// Maximum number of bytes that are shown of an argument.
const ARG_BYTES_MAX: usize = 128;

/// The maximum number of bytes of a pending command that are kept for the slow log.
pub const PREFIX_BYTES_MAX: usize = 256;

/// A slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCommand {
    /// The entry's sequence number, counted from the start of the node.
    pub id: u64,
    /// When the command began, in seconds since 1970.
    pub began_s: u64,
    /// How long the command has run, without its waits, in microseconds.
    pub us: u64,
    /// The command's name and arguments, shortened.
    pub args: Vec<Vec<u8>>,
    /// The client's address.
    pub client: SocketAddr,
    /// The client's name; empty if none.
    pub client_name: String,
}

/// The latest slow commands, newest first.
#[derive(Debug, Default)]
pub struct SlowLog {
    entries: VecDeque<SlowCommand>,
    next_id: u64,
}

impl SlowLog {
    /// Adds an entry, and removes the oldest ones beyond `len_max`.
    pub fn push(&mut self, entry: SlowCommand, len_max: usize) {
        let id = self.next_id;
        self.next_id += 1;
        self.entries.push_front(SlowCommand { id, ..entry });
        self.shorten(len_max);
    }

    /// Removes the oldest entries beyond `len_max`.
    pub fn shorten(&mut self, len_max: usize) {
        self.entries.truncate(len_max);
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
    }

    /// The entries, newest first.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &SlowCommand> {
        self.entries.iter()
    }
}

/// A command's name and arguments for the slow log: shortened, and without passwords.
pub fn logged_args(args: &[&[u8]]) -> Vec<Vec<u8>> {
    let is_truncated = args.len() > ARGS_MAX;
    let shown_count = if is_truncated { ARGS_MAX - 1 } else { args.len() };
    let mut words: Vec<Vec<u8>> = (0..shown_count).map(|at| word_of(args, at, args[at].len())).collect();
    if is_truncated {
        words.push(format!("... ({} more arguments)", args.len() - shown_count).into_bytes());
    }
    words
}

/// Redacts or shortens the argument at index `at`, whose full length is `len`. `args` may hold only its first bytes.
fn word_of(args: &[&[u8]], at: usize, len: usize) -> Vec<u8> {
    if is_secret(args, at) {
        return b"(redacted)".to_vec();
    }
    let arg = args[at];
    let mut word = arg[..arg.len().min(ARG_BYTES_MAX)].to_vec();
    if len > word.len() {
        word.extend_from_slice(format!("... ({} more bytes)", len - word.len()).as_bytes());
    }
    word
}

/// Encodes the beginning of a command for [`logged_args_of_resp`].
pub fn prefix_of_args(args: &[&[u8]]) -> Vec<u8> {
    let mut text: Vec<u8> = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        if text.len() >= PREFIX_BYTES_MAX {
            break;
        }
        let _infallible = write!(text, "${}\r\n", arg.len());
        text.extend_from_slice(&arg[..arg.len().min(PREFIX_BYTES_MAX)]);
        text.extend_from_slice(b"\r\n");
    }
    text.truncate(PREFIX_BYTES_MAX);
    text
}

/// Like [`logged_args`], for a command of which only the first RESP bytes were kept.
pub fn logged_args_of_resp(text: &[u8]) -> Vec<Vec<u8>> {
    let (mut rest, mut args, mut words) = (text, Vec::new(), Vec::new());
    let Some(count) = take_number(&mut rest, b'*') else { return words };
    let shown_count = if count > ARGS_MAX { ARGS_MAX - 1 } else { count };
    while words.len() < shown_count
        && let Some(len) = take_number(&mut rest, b'$')
    {
        args.push(&rest[..len.min(rest.len())]);
        words.push(word_of(&args, args.len() - 1, len));
        rest = rest.get(len + 2..).unwrap_or_default();
    }
    if count > words.len() {
        words.push(format!("... ({} more arguments)", count - words.len()).into_bytes());
    }
    words
}

/// Takes the first line, which begins with `kind`. Returns the number in it.
fn take_number(rest: &mut &[u8], kind: u8) -> Option<usize> {
    let end = rest.iter().position(|&byte| byte == b'\r')?;
    let number = std::str::from_utf8(rest[..end].strip_prefix(&[kind])?).ok()?.parse().ok()?;
    *rest = rest.get(end + 2..).unwrap_or_default();
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(command: &str) -> Vec<String> {
        let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let resp: String =
            args.iter().map(|arg| format!("${}\r\n{}\r\n", arg.len(), arg.escape_ascii())).collect();
        let text =
            |words: Vec<Vec<u8>>| words.into_iter().map(|word| String::from_utf8(word).unwrap()).collect();
        let logged: Vec<String> = text(logged_args(&args));
        assert_eq!(
            logged,
            text(logged_args_of_resp(format!("*{}\r\n{resp}", args.len()).as_bytes())) as Vec<String>
        );
        logged
    }

    #[test]
    fn long_commands_are_shortened_as_redis_does() {
        ringdove_families::install();
        assert_eq!(words("SET k v"), ["SET", "k", "v"]);
        let long = format!("SET {}", "v".repeat(130));
        assert_eq!(words(&long)[1], format!("{}... (2 more bytes)", "v".repeat(128)));
        let many = words(&["x"; 40].join(" "));
        assert_eq!((many.len(), &*many[31]), (32, "... (9 more arguments)"));
        assert_eq!(words(&["x"; 32].join(" ")).len(), 32);
        assert_eq!(
            logged_args_of_resp(b"*3\r\n$3\r\nSET\r\n$9\r\nabc"),
            [&b"SET"[..], b"abc... (6 more bytes)", b"... (1 more arguments)"]
        );
        assert!(logged_args_of_resp(b"PING\r\n").is_empty());
    }

    #[test]
    fn passwords_are_not_shown() {
        ringdove_families::install();
        for command in [
            "AUTH hush",
            "auth user hush",
            "HELLO 3 AUTH default hush",
            "HELLO 3 AUHT default hush",
            "CONFIG SET requirepas hush",
            "CONFIG SET maxmemory requirepass hush",
            "HELLO 3 SETNAME x auth default hush",
            "CONFIG SET maxmemory 7 requirepass hush",
            "config set MasterAuth hush",
            "CONFIG SET tls-key-file-pass hush",
            "ACL SETUSER a on >hush",
        ] {
            let logged = words(command);
            assert!(!logged.iter().any(|word| word.contains("hush")), "{command}: {logged:?}");
            assert_eq!(logged.len(), command.split(' ').count());
        }
        assert_eq!(words("CONFIG SET maxmemory 7"), ["CONFIG", "SET", "maxmemory", "7"]);
        assert_eq!(words("HELLO 3 SETNAME me"), ["HELLO", "3", "SETNAME", "me"]);
        assert_eq!(words("SET auth hush"), ["SET", "auth", "hush"]);
    }

    #[test]
    fn the_oldest_entries_go_first() {
        let entry = SlowCommand {
            id: 0,
            began_s: 1,
            us: 2,
            args: Vec::new(),
            client: "[::1]:1".parse().unwrap(),
            client_name: String::new(),
        };
        let mut log = SlowLog::default();
        (0..5).for_each(|_| log.push(entry.clone(), 3));
        assert_eq!(log.entries().map(|entry| entry.id).collect::<Vec<_>>(), [4, 3, 2]);
        log.shorten(1);
        assert_eq!(log.entries().len(), 1);
        log.shorten(0);
        log.push(entry, 1);
        assert_eq!(log.entries().next().map(|entry| entry.id), Some(5), "ids go on after a reset");
    }
}
