//! The input of `ringdove restore`, which is read twice: to check it, and to load it. A pipe can be read only once, so it
//! is copied to a temporary file while it is checked.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The input of a restore. Its `Read` implementation serves the first pass, and `rewound` prepares the second.
pub struct Source {
    input: File,
    /// A temporary copy of the bytes read so far; `None` if the input itself can be read again.
    spool: Option<File>,
}

impl Source {
    /// Opens a file; `-` is standard input.
    pub fn open(path: &Path) -> io::Result<Source> {
        let is_stdin = path == Path::new("-");
        let input =
            if is_stdin { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
        if input.is_terminal() {
            return Err(io::Error::other("cannot read a backup from a terminal: name a file, or use a pipe"));
        }
        // Never rewind standard input: even if it is a file, reading may have started in the middle.
        let is_repeatable = !is_stdin && input.metadata()?.is_file();
        let spool = if is_repeatable { None } else { Some(temporary_file().map_err(spool_error)?) };
        Ok(Source { input, spool })
    }

    /// Returns the input for the second pass, rewound to its beginning.
    pub fn rewound(self) -> io::Result<File> {
        let mut file = self.spool.unwrap_or(self.input);
        file.rewind()?;
        Ok(file)
    }
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        if let Some(spool) = &mut self.spool {
            spool.write_all(&buffer[..count]).map_err(spool_error)?;
        }
        Ok(count)
    }
}

/// Creates an unlinked temporary file, which the operating system deletes when the process ends.
fn temporary_file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("ringdove-restore-{:016x}", rand::random::<u64>()));
    // Only this user may read the stored data.
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

fn spool_error(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "cannot copy the input to {} (set TMPDIR to use another directory): {error}",
        directory.display()
    ))
}
