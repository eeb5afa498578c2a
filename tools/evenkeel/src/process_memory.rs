//! Measures the memory that the kernel charges to this process, for `node.memory_max`.
//!
//! That is its anonymous memory and, under a limit of cgroup v2, the buffers of its cgroup's sockets. The kernel can
//! drop the pages of files, so they do not count.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use evenkeel_node::config::ProcessMemory;
use evenkeel_runtime::clock::monotonic_us;

use crate::{allocator, memory_limit};

/// The kernel takes much longer for the statistics of a cgroup than for those of a process.
const SOCKETS_INTERVAL_US: u64 = 20_000;

pub(crate) struct ThisProcess {
    target_bytes: u64,
    statm: File,
    /// The statistics of the cgroup, if its sockets count towards a limit.
    cgroup_statistics: Option<PathBuf>,
    socket_bytes: Cell<u64>,
    next_sockets_us: Cell<u64>,
    has_huge_pages: Cell<bool>,
}

impl ThisProcess {
    /// Reads `proc` and `sys` under `root`.
    pub(crate) fn open(root: &Path, target_bytes: u64) -> io::Result<ThisProcess> {
        Ok(ThisProcess {
            target_bytes,
            statm: File::open(root.join("proc/self/statm"))?,
            cgroup_statistics: memory_limit::charged_sockets_file(root),
            socket_bytes: Cell::default(),
            next_sockets_us: Cell::default(),
            has_huge_pages: Cell::new(true),
        })
    }

    fn anonymous_bytes(&self) -> Option<u64> {
        let mut buffer = [0; 160];
        let size = self.statm.read_at(&mut buffer, 0).ok()?;

        let mut fields = std::str::from_utf8(&buffer[..size]).ok()?.split(' ').skip(1);
        let resident_pages: u64 = fields.next()?.parse().ok()?;
        let file_pages: u64 = fields.next()?.parse().ok()?;
        Some(resident_pages.saturating_sub(file_pages) * rustix::param::page_size() as u64)
    }

    fn socket_bytes(&self) -> u64 {
        let Some(path) = &self.cgroup_statistics else { return 0 };

        let now_us = monotonic_us();
        if self.next_sockets_us.get() <= now_us {
            let text = fs::read_to_string(path).unwrap_or_default();
            self.socket_bytes.set(memory_limit::statistic(&text, "sock").unwrap_or(0));
            self.next_sockets_us.set(now_us + SOCKETS_INTERVAL_US);
        }
        self.socket_bytes.get()
    }
}

impl ProcessMemory for ThisProcess {
    fn target_bytes(&self) -> u64 {
        self.target_bytes
    }

    fn charged_bytes(&self, stored_bytes: u64) -> u64 {
        self.anonymous_bytes().unwrap_or(stored_bytes) + self.socket_bytes()
    }

    fn release_unused(&self) {
        allocator::release_unused();

        // The kernel fills a huge page at its first use, so it would charge for memory that was just released.
        if self.has_huge_pages.get() && self.target_bytes < self.charged_bytes(0) {
            self.has_huge_pages.set(false);
            if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
                tracing::warn!(%error, "cannot turn transparent huge pages off");
            }
        }
    }
}
