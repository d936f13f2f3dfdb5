//! What a process uses of the machine, according to Linux's `/proc`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// The resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The most resident memory that a process has had since its start or since [`reset_peak`], in bytes.
pub fn peak_bytes(pid: u32) -> io::Result<u64> {
    status_bytes(pid, "VmHWM:")
}

/// Lowers the peak of a process to its current resident memory.
pub fn reset_peak(pid: u32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// The number of open file descriptors of a process.
pub fn descriptors(pid: u32) -> io::Result<u64> {
    Ok(fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64)
}

/// The disk space of a file, or of a directory with its contents, in bytes. Reserved space counts, and a file that is
/// deleted during the call may not.
pub fn disk_bytes(path: &Path) -> io::Result<u64> {
    match path.metadata() {
        Ok(found) if found.is_dir() => fs::read_dir(path)?.map(|entry| disk_bytes(&entry?.path())).sum(),
        Ok(found) => Ok(found.blocks() * 512),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

fn status_bytes(pid: u32, field: &str) -> io::Result<u64> {
    let status: String = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib: Option<u64> =
        status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse().ok());
    kib.map(|kib| kib << 10).ok_or_else(|| io::Error::other(format!("process {pid} has ended")))
}
