//! Shifts the wall clock of one process with libfaketime (Debian: `faketime`).

/// The path of the library, if it is installed.
pub fn library() -> Option<String> {
    let folders =
        ["/usr/lib/x86_64-linux-gnu/faketime", "/usr/lib/aarch64-linux-gnu/faketime", "/usr/lib/faketime"];
    let library = folders.iter().map(|folder| format!("{folder}/libfaketimeMT.so.1"));
    library.into_iter().find(|library| std::path::Path::new(library).exists())
}

/// Returns environment variables that shift a process's wall clock, but not its monotonic clock. `source` is
/// the name and value of the libfaketime variable that provides the offset.
pub fn environment(library: String, source: (&str, String)) -> Vec<(String, String)> {
    let variables = [
        ("LD_PRELOAD", library),
        source,
        ("FAKETIME_NO_CACHE", "1".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ("DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).to_vec()
}
