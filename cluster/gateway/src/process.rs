//! Resource usage of this process, as reported by the operating system.
//!
//! Only production uses this module, because the values would make a simulation nondeterministic. A
//! gateway reports zeros until `Gateway::report_process` is called.

/// Resource usage of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Resident memory, in bytes.
    pub resident_bytes: u64,
    /// CPU time in user mode, in microseconds.
    pub cpu_user_us: u64,
    /// CPU time in kernel mode, in microseconds.
    pub cpu_system_us: u64,
    /// The process id.
    pub process_id: u32,
}

/// Clock ticks per second in `/proc`, on all supported Linux systems.
const TICKS_PER_S: u64 = 100;
/// Page size in bytes, on x86-64 and on most arm64 systems.
const PAGE_SIZE: u64 = 4096;

/// Reads the usage from two small files in `/proc`. Values that are unavailable are 0.
pub fn usage() -> Usage {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let (cpu_user_us, cpu_system_us) = cpu_us(&read("/proc/self/stat"));
    Usage {
        resident_bytes: resident_bytes(&read("/proc/self/statm")),
        cpu_user_us,
        cpu_system_us,
        process_id: std::process::id(),
    }
}

/// Returns the name and the CPU time, in microseconds, of the threads of the members and of the I/O threads.
pub(crate) fn thread_times(process_id: u32) -> impl Iterator<Item = (String, u64)> {
    let all = std::fs::read_dir(format!("/proc/{process_id}/task")).into_iter().flatten().flatten();
    all.filter_map(move |thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        let (id, name) = stat.rsplit_once(')')?.0.split_once(" (")?;
        let (user_us, system_us) = cpu_us(&stat);
        let is_main = id.parse() == Ok(process_id);
        let prefixes = [evenkeel_runtime::IO_THREAD_PREFIX, evenkeel_runtime::MEMBER_THREAD_PREFIX];
        (is_main || prefixes.iter().any(|prefix| name.starts_with(prefix)))
            .then(|| (if is_main { "node" } else { name }.to_owned(), user_us + system_us))
    })
}

/// Parses `utime` and `stime`, fields 14 and 15. Counts from the last `)`, because field 2 is the
/// program name and can contain any character.
fn cpu_us(stat: &str) -> (u64, u64) {
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut ticks = after_name.split_ascii_whitespace().skip(11).map(|field| field.parse::<u64>());
    let mut next_us = || match ticks.next() {
        Some(Ok(ticks)) => ticks * (1_000_000 / TICKS_PER_S),
        Some(Err(_)) | None => 0,
    };
    (next_us(), next_us())
}

fn resident_bytes(statm: &str) -> u64 {
    let pages = statm.split_ascii_whitespace().nth(1).and_then(|field| field.parse::<u64>().ok());
    pages.unwrap_or(0) * PAGE_SIZE
}

#[cfg(test)]
mod tests;
