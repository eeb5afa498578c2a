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

/// The process is kept below its limit by this size plus a 32nd of the limit, and by at most a quarter. That is for
/// what arrives between two measurements, and for the kernel's own tables.
const MARGIN_BASE_BYTES: u64 = 64 << 20;

/// Short-lived copies of large values can leave this much unused memory in the allocator between two measurements.
/// Nearer to its target, the process keeps none, and pays for that with page faults.
const TIGHT_BYTES: u64 = 96 << 20;
/// It keeps unused memory again from this distance on.
const LOOSE_BYTES: u64 = 128 << 20;

pub(crate) struct ThisProcess {
    limit_bytes: u64,
    statm: File,
    /// The statistics of the cgroup, if its sockets count towards a limit.
    cgroup_statistics: Option<PathBuf>,
    socket_bytes: Cell<u64>,
    next_sockets_us: Cell<u64>,
    /// Whether the process is near its target.
    is_tight: Cell<bool>,
    had_no_huge_pages: bool,
}

impl ThisProcess {
    /// Reads `proc` and `sys` under `root`.
    pub(crate) fn open(root: &Path, limit_bytes: u64) -> io::Result<ThisProcess> {
        Ok(ThisProcess {
            limit_bytes,
            statm: File::open(root.join("proc/self/statm"))?,
            cgroup_statistics: memory_limit::charged_sockets_file(root),
            socket_bytes: Cell::default(),
            next_sockets_us: Cell::default(),
            is_tight: Cell::new(false),
            had_no_huge_pages: rustix::thread::transparent_huge_pages_are_disabled()
                .unwrap_or(false),
        })
    }

    fn margin_bytes(&self) -> u64 {
        (MARGIN_BASE_BYTES + self.limit_bytes / 32).min(self.limit_bytes / 4)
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
        self.limit_bytes - self.margin_bytes()
    }

    fn ceiling_bytes(&self) -> u64 {
        self.target_bytes() + self.margin_bytes() / 4
    }

    fn charged_bytes(&self, stored_bytes: u64) -> u64 {
        self.anonymous_bytes().unwrap_or(stored_bytes) + self.socket_bytes()
    }

    fn release_unused(&self) {
        allocator::release_unused();
    }

    fn adapt_to(&self, spare_bytes: u64) {
        let is_tight = spare_bytes < if self.is_tight.get() { LOOSE_BYTES } else { TIGHT_BYTES };
        if self.is_tight.replace(is_tight) == is_tight {
            return;
        }

        // The kernel fills a huge page at its first use, so it would charge for memory that was just released.
        if let Err(error) =
            rustix::thread::disable_transparent_huge_pages(is_tight || self.had_no_huge_pages)
        {
            tracing::warn!(%error, "cannot switch transparent huge pages");
        }
        allocator::set_prompt_release(is_tight);
    }
}
