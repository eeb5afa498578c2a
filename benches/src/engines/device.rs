//! The raw device, as a lower bound for the cost of commits and reads.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use evenkeel_engine::disk::{BLOCK_SIZE, Buffer};

use super::DEPTH;
use crate::block::TempDir;
use crate::cpu;
use crate::error::BenchError;

/// Size in bytes of the file, which is written sequentially and wraps around.
const FILE_SIZE: usize = 64 << 20;

/// A preallocated, previously written file, like the segments that Evenkeel's log writes to.
pub(super) struct Raw {
    file: File,
    next: usize,
    data_dir: TempDir,
}

impl Raw {
    pub(super) fn open(dir: PathBuf) -> Result<Raw, BenchError> {
        let path = dir.join("blocks");
        let data_dir = TempDir(dir);
        let mut options = OpenOptions::new();
        let file = options.create(true).write(true).custom_flags(libc::O_DIRECT).open(&path);
        let file = file.map_err(BenchError::file(&path))?;
        let zeros = Buffer::zeroed(1 << 20);
        for offset in (0..FILE_SIZE).step_by(zeros.len()) {
            file.write_all_at(&zeros, offset as u64).map_err(BenchError::file(&path))?;
        }
        file.sync_all().map_err(BenchError::file(&path))?;
        Ok(Raw { file, next: 0, data_dir })
    }
}

impl super::Engine for Raw {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        let size = (keys.len() * value.len()).next_multiple_of(BLOCK_SIZE);
        if FILE_SIZE < self.next + size {
            self.next = 0;
        }
        let mut buffer = Buffer::zeroed(size);
        buffer[..value.len()].copy_from_slice(value);
        let written = self.file.write_all_at(&buffer, self.next as u64);
        self.next += size;
        written.and_then(|()| self.file.sync_data()).map_err(BenchError::file(&self.data_dir.0))
    }

    fn read(&mut self, _keys: &[u64]) -> Result<usize, BenchError> {
        Err(BenchError::Usage("the raw device has no keys; `fio` measures its reads".to_owned()))
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}

/// The result of `fio` reading random 4 KiB blocks at queue depth `DEPTH`.
pub(super) struct Fio {
    pub(super) reads: f64,
    pub(super) cpu_us: u64,
}

pub(super) fn fio(files: &[PathBuf], seconds: f64) -> Result<Fio, BenchError> {
    let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
    let before_us = cpu::used_by_ended_us();
    let output = Command::new("fio")
        .args(["--name=peer", "--rw=randread", "--bs=4k", "--direct=1", "--ioengine=io_uring"])
        .args(["--readonly", "--time_based", "--output-format=terse", "--terse-version=3"])
        .arg(format!("--iodepth={DEPTH}"))
        .arg(format!("--runtime={seconds}"))
        .arg(format!("--filename={}", names.join(":")))
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| BenchError::server("cannot start `fio`", error))?;
    let cpu_us = cpu::used_by_ended_us() - before_us;
    let text = String::from_utf8_lossy(&output.stdout);
    // Terse fields: format, version, job, group, error, then for reads: KiB, KiB/s, IOPS, runtime
    // in milliseconds.
    let fields: Vec<&str> = text.lines().last().unwrap_or_default().split(';').collect();
    let field = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    match (output.status.success(), field(7), field(8)) {
        (true, Some(rate), Some(ms)) => Ok(Fio { reads: rate * ms / 1000.0, cpu_us }),
        _ => Err(BenchError::server("`fio` reported no results", text.trim())),
    }
}
