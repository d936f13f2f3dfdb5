//! Selects the arguments that the slow log redacts. Each function returns whether the argument at index `at` may be a
//! password, or reveal one.

/// No parameter has a longer name.
const NAME_BYTES_MAX: usize = 64;

/// All arguments of AUTH are secret.
pub(super) fn auth(_: &[&[u8]], at: usize) -> bool {
    at > 0
}

/// Everything but the version and a leading SETNAME is secret, in case the client has misspelt or misplaced AUTH.
pub(super) fn hello(args: &[&[u8]], at: usize) -> bool {
    at > 3
        || (at == 3 && !args[2].eq_ignore_ascii_case(b"SETNAME"))
        || args[..at].iter().any(|arg| arg.eq_ignore_ascii_case(b"AUTH"))
}

/// All arguments of ACL SETUSER are secret, and so are those of a misspelt subcommand of ACL.
pub(super) fn after_subcommand(_: &[&[u8]], at: usize) -> bool {
    at > 1
}

/// The command inside ACL DRYRUN has its own secrets.
pub(super) fn acl_dry_run(args: &[&[u8]], at: usize) -> bool {
    // A nested ACL DRYRUN is hidden whole, which bounds the recursion.
    at > 3 && (args[3].eq_ignore_ascii_case(b"ACL") || crate::command::is_secret(&args[3..], at - 3))
}

/// In CONFIG SET, everything after a word that suggests a credential is secret, even if the word is misspelt or misplaced.
pub(super) fn config_set(args: &[&[u8]], at: usize) -> bool {
    let contains = |arg: &[u8], part: &str| {
        let start = &arg[..arg.len().min(NAME_BYTES_MAX)];
        start.windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
    };
    let is_credential =
        |arg: &&[u8]| ["pas", "auth", "secret", "key"].into_iter().any(|part| contains(arg, part));
    args.get(2..at).is_some_and(|before| before.iter().any(is_credential))
}
