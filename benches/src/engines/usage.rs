//! Measures an engine's disk I/O and disk usage.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::error::BenchError;

/// Bytes that a process has read from and written to storage devices.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IoBytes {
    pub(super) read: u64,
    pub(super) written: u64,
}

/// Returns a process's I/O counters since it started.
pub(super) fn io_bytes(process: u32) -> Result<IoBytes, BenchError> {
    let path = format!("/proc/{process}/io");
    let text = fs::read_to_string(&path).map_err(BenchError::file(&path))?;
    let field = |name: &str| -> Result<u64, BenchError> {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|rest| rest.trim_start_matches(':').trim().parse().ok());
        number.ok_or_else(|| BenchError::Broken(format!("`{path}` has no `{name}`")))
    };
    // Data deleted before writeback never reached the device.
    let written = field("write_bytes")?.saturating_sub(field("cancelled_write_bytes")?);
    Ok(IoBytes { read: field("read_bytes")?, written })
}

/// Returns the disk space allocated to the files under `dir`, in bytes.
pub(super) fn disk_usage(dir: &Path) -> u64 {
    files(dir)
        .iter()
        .filter_map(|file| fs::metadata(file).ok())
        .map(|file| file.blocks() * 512)
        .sum()
}

/// Lists the files under `dir` recursively, ignoring entries that disappear meanwhile.
pub(super) fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        match path.is_dir() {
            true => files.extend(self::files(&path)),
            false => files.push(path),
        }
    }
    files
}

/// Drops the clean pages of the files under `dir` from the page cache.
pub(super) fn drop_page_cache(dir: &Path) -> Result<(), BenchError> {
    for file in files(dir) {
        let input = format!("if={}", file.display());
        let mut dd = Command::new("dd");
        dd.args([&input, "iflag=nocache", "count=0"]).stderr(Stdio::null());
        dd.status().map_err(BenchError::file("dd"))?;
    }
    Ok(())
}
