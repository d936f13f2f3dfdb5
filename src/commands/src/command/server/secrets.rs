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

/// ACL SETUSER is not supported and is not in the command table, but a client may still send it with a password.
pub(super) fn acl(args: &[&[u8]], at: usize) -> bool {
    at > 0 && args[1].eq_ignore_ascii_case(b"SETUSER")
}

/// A value of CONFIG SET is secret if the name of its parameter suggests a credential.
pub(super) fn config_set(args: &[&[u8]], at: usize) -> bool {
    let is_value = at > 2 && !at.is_multiple_of(2);
    let name_contains = |part: &str| {
        args[at - 1].windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
    };
    is_value && ["pass", "auth", "secret", "key"].into_iter().any(name_contains)
}
