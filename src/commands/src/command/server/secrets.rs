//! Selects the arguments that the slow log redacts. Each function returns whether the argument at index `at` may be a
//! password, or reveal one.

/// All arguments of AUTH are secret.
pub(super) fn auth(_: &[&[u8]], at: usize) -> bool {
    at > 0
}

/// Everything after the option AUTH is secret, in case the client has put the password in the wrong position.
pub(super) fn hello(args: &[&[u8]], at: usize) -> bool {
    args[..at].iter().any(|arg| arg.eq_ignore_ascii_case(b"AUTH"))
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

/// A value of CONFIG SET is secret if the name of its parameter suggests a credential.
pub(super) fn config_set(args: &[&[u8]], at: usize) -> bool {
    let is_value = at > 2 && !at.is_multiple_of(2);
    let name_contains = |part: &str| {
        args[at - 1].windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
    };
    is_value && ["pass", "auth", "secret", "key"].into_iter().any(name_contains)
}
