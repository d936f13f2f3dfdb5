//! An input file of `ringdove restore`. The file is read several times, so a pipe is first copied to a temporary file.
//! A file that is compressed with gzip is decompressed while it is read.

use flate2::bufread::MultiGzDecoder;
use ringdove_families::rdb::file::FileError;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const BUFFER_BYTES: usize = 1 << 20;

/// A file that can be read repeatedly.
pub struct Source(pub File);

impl Source {
    /// Opens a file; `-` is standard input.
    pub fn open(path: &Path) -> io::Result<Source> {
        let is_stdin = path == Path::new("-");
        let input: File =
            if is_stdin { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
        if input.is_terminal() {
            return Err(io::Error::other("cannot read a backup from a terminal: name a file, or use a pipe"));
        }
        // Never rewind standard input: even if it is a file, reading may have started in the middle.
        if !is_stdin && input.metadata()?.is_file() {
            return Ok(Source(input));
        }
        // Look at the first byte before copying, so that an endless stream of other data does not fill the disk.
        let mut input = BufReader::new(input);
        if !matches!(input.fill_buf()?.first(), Some(b'R' | b'V' | b'*' | b'#' | 0x1f)) {
            return Err(io::Error::other(FileError::Foreign));
        }
        let mut spool = temporary_file()?;
        io::copy(&mut input, &mut spool).map_err(temporary_file_error)?;
        Ok(Source(spool))
    }

    /// Reads the uncompressed contents from their beginning. Earlier readers must no longer be used.
    pub fn reader(&self) -> io::Result<Box<dyn BufRead + '_>> {
        let mut file = &self.0;
        file.rewind()?;
        let mut input = BufReader::with_capacity(BUFFER_BYTES, file);
        if !input.fill_buf()?.starts_with(GZIP_MAGIC) {
            return Ok(Box::new(input));
        }
        Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, Gzip(MultiGzDecoder::new(input)))))
    }
}

/// Reports the errors of gzip as such, so that a truncated archive is not mistaken for a truncated file inside it.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| io::Error::other(format!("its gzip data is damaged: {error}")))
    }
}

/// Creates an unlinked temporary file, which the operating system deletes when the process ends.
pub fn temporary_file() -> io::Result<File> {
    temporary_file_in(&std::env::temp_dir()).map_err(temporary_file_error)
}

/// Like [`temporary_file`], in this directory.
pub fn temporary_file_in(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("ringdove-{:016x}", rand::random::<u64>()));
    // Only this user may read the stored data.
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path).map(|()| file)
}

/// Adds advice to an error from writing a temporary file.
pub fn temporary_file_error(error: io::Error) -> io::Error {
    let directory = std::env::temp_dir();
    io::Error::other(format!(
        "cannot copy the input to {} (set TMPDIR to use another directory): {error}",
        directory.display()
    ))
}
