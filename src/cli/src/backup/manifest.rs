//! The manifest of an `appendonlydir`, which lists the parts of an append-only file since Redis 7.0.

use crate::Failure;
use ringdove_core::text::visible_path;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// The default name of the directory, below the working directory of Redis.
const DIRECTORY: &str = "appendonlydir";
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

fn is_manifest(path: &Path) -> bool {
    // Redis writes the next manifest under a temporary name.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".manifest") && !name.starts_with("temp-")
}

/// Whether the name is that of a base file or an incremental file.
pub fn is_named_like_part(path: &Path) -> bool {
    let name = path.to_string_lossy();
    [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|end| name.trim_end_matches(".gz").ends_with(end))
}

/// If `path` is a manifest or a directory, returns the files of the append-only file in the order of loading.
pub fn parts(path: &Path) -> Result<Option<Vec<PathBuf>>, Failure> {
    let manifest = match () {
        () if path == Path::new("-") => return Ok(None),
        () if path.is_dir() => find(path)?,
        () if is_manifest(path) => path.to_owned(),
        () => return Ok(None),
    };
    let failed = |why: String| Failure(format!("{}: {why}", visible_path(&manifest)));
    let mut text = String::new();
    let read = File::open(&manifest).and_then(|file| file.take(MANIFEST_BYTES_MAX).read_to_string(&mut text));
    if read.map_err(|error| failed(error.to_string()))? as u64 == MANIFEST_BYTES_MAX {
        return Err(failed("it is too long for a manifest".to_owned()));
    }
    Ok(Some(parse(&text).map_err(failed)?.iter().map(|name| manifest.with_file_name(name)).collect()))
}

fn find(directory: &Path) -> Result<PathBuf, Failure> {
    let failed = |why: &str| Failure(format!("{}: {why}", visible_path(directory)));
    let entries = fs::read_dir(directory).map_err(|error| failed(&error.to_string()))?;
    let mut manifests: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|path| is_manifest(path)).collect();
    match (manifests.pop(), manifests.is_empty()) {
        (Some(manifest), true) => Ok(manifest),
        (Some(_), false) => Err(failed("it has several manifests of append-only files: name one of them")),
        // Only the configuration of Redis says which of the two is current.
        (None, _) if directory.join(DIRECTORY).is_dir() || directory.join("dump.rdb").exists() => {
            Err(failed(
                "name the appendonlydir in it if Redis ran with `appendonly yes`, and otherwise its dump.rdb",
            ))
        }
        (None, _) => Err(failed(
            "it has no manifest of an append-only file. To load the data directory of a ringdove node, first run \
             `ringdove backup --from`",
        )),
    }
}

/// Returns the names of the base file and the incremental files. A line looks like `file NAME seq 1 type b`.
fn parse(text: &str) -> Result<Vec<String>, String> {
    let (mut base, mut increments) = (None, Vec::new());
    for (index, line) in
        text.lines().enumerate().filter(|(_, line)| !line.starts_with('#') && !line.is_empty())
    {
        let invalid = || format!("line {} is not a valid entry of a manifest", index + 1);
        let words = split(line).ok_or_else(invalid)?;
        let value =
            |key: &str| words.as_chunks::<2>().0.iter().find(|pair| pair[0] == key).map(|pair| &pair[1]);
        let name = value("file").filter(|name| !name.contains('/')).ok_or_else(invalid)?.clone();
        match value("type").map(String::as_str) {
            Some("b") if base.is_none() => base = Some(name),
            Some("i") => increments.push(name),
            // A rewrite has replaced this file.
            Some("h") => {}
            _ => return Err(invalid()),
        }
    }
    let names: Vec<String> = base.into_iter().chain(increments).collect();
    if names.is_empty() { Err("it lists no files".to_owned()) } else { Ok(names) }
}

/// Splits a line into words. Redis quotes a name that contains spaces, and escapes its special bytes.
fn split(line: &str) -> Option<Vec<String>> {
    let (mut words, mut bytes, mut is_quoted) = (vec![Vec::new()], line.bytes(), false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b' ' if !is_quoted => words.push(Vec::new()),
            b'\\' if is_quoted => words.last_mut()?.push(match bytes.next()? {
                b'x' => u8::from_str_radix(str::from_utf8(&[bytes.next()?, bytes.next()?]).ok()?, 16).ok()?,
                escaped => escaped,
            }),
            _ => words.last_mut()?.push(byte),
        }
    }
    words.into_iter().map(|word| String::from_utf8(word).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_file_comes_first_and_replaced_files_are_left_out() {
        let text = "# note\nfile b.incr seq 2 type i startoffset 7\nfile old seq 1 type h\n\
                    file \"a \\xc3\\xa4\" seq 2 type b\nfile c.incr seq 3 type i\n";
        assert_eq!(parse(text).unwrap(), ["a ä", "b.incr", "c.incr"]);
        for invalid in ["", "file a seq 1", "file ../a seq 1 type b", "file a type b\nfile b type b"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
