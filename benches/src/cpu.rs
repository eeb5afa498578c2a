//! Process statistics from `/proc`. CPU time is the metric least distorted by other load on the
//! machine.

use std::collections::BTreeMap;
use std::fs;

use crate::error::BenchError;

/// Length of a clock tick (`USER_HZ` is 100 on Linux).
const TICK_US: u64 = 10_000;

/// Returns the total user and system time of `processes` in microseconds. A process that has exited
/// counts as 0.
pub(crate) fn used_us(processes: &[u32]) -> u64 {
    processes.iter().filter_map(|&process| ticks(process)).sum::<u64>() * TICK_US
}

/// Like `used_us`, for the main thread of each process.
pub(crate) fn used_by_main_threads_us(processes: &[u32]) -> u64 {
    processes.iter().filter_map(|it| run_ns(&format!("/proc/{it}/schedstat")).ok()).sum::<u64>()
        / 1000
}

fn ticks(process: u32) -> Option<u64> {
    let fields = fields(process)?;
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}

/// Returns the user and system time of this process's reaped children, in microseconds.
#[cfg(feature = "peers")]
pub(crate) fn used_by_ended_us() -> u64 {
    let fields = fields(std::process::id()).unwrap_or_default();
    fields.iter().skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>()
        * TICK_US
}

/// Returns the current thread's CPU time in nanoseconds.
///
/// # Errors
/// Fails if the kernel lacks `CONFIG_SCHED_INFO`.
pub(crate) fn thread_ns() -> Result<u64, BenchError> {
    run_ns("/proc/thread-self/schedstat")
}

/// The CPU time of each thread of some processes, in nanoseconds. `used_us` is too coarse for a short
/// measurement or a nearly idle process.
pub(crate) struct Threads(BTreeMap<String, u64>);

impl Threads {
    /// Fails like `thread_ns`, or if a process has exited.
    pub(crate) fn of(processes: &[u32]) -> Result<Threads, BenchError> {
        let mut all = BTreeMap::new();
        for path in processes.iter().map(|process| format!("/proc/{process}/task")) {
            for thread in fs::read_dir(&path).map_err(BenchError::file(&path))?.flatten() {
                let path = format!("{}/schedstat", thread.path().display());
                match run_ns(&path) {
                    Err(_) if !thread.path().exists() => (),
                    used_ns => _ = all.insert(path, used_ns?),
                }
            }
        }
        Ok(Threads(all))
    }

    /// Leaves out the threads that have ended, such as idle workers of io_uring.
    pub(crate) fn ns_since(&self, before: &Threads) -> u64 {
        self.0
            .iter()
            .map(|(thread, ns)| ns.saturating_sub(before.0.get(thread).map_or(0, |it| *it)))
            .sum()
    }
}

fn run_ns(path: &str) -> Result<u64, BenchError> {
    let text = fs::read_to_string(path).map_err(BenchError::file(path))?;
    let first = text.split_whitespace().next().and_then(|word| word.parse().ok());
    first.ok_or_else(|| BenchError::Broken(format!("cannot parse `{path}`: `{}`", text.trim())))
}

/// Returns the peak resident set size of a process, in bytes.
///
/// # Errors
/// Fails if the process has exited.
pub(crate) fn resident_bytes_max(process: u32) -> Result<u64, BenchError> {
    let path = format!("/proc/{process}/status");
    let text = fs::read_to_string(&path).map_err(BenchError::file(&path))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    let kib = line.and_then(|kib| kib.trim().parse::<u64>().ok());
    kib.map(|kib| kib << 10).ok_or_else(|| BenchError::Broken(format!("`{path}` has no `VmHWM`")))
}

/// Returns the IDs of a process's running children, in ascending order.
pub(crate) fn children(parent: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_child =
        |process: &u32| fields(*process).is_some_and(|fields| fields[1] == parent.to_string());
    let mut children: Vec<u32> = processes.filter(is_child).collect();
    children.sort_unstable();
    children
}

/// Returns the command line of a process.
pub(crate) fn command_line(process: u32) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    let words = bytes.split(|&byte| byte == 0).filter(|word| !word.is_empty());
    words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

/// Returns the fields of `/proc/PID/stat` after the command name, which may contain spaces and
/// parentheses.
fn fields(process: u32) -> Option<Vec<String>> {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (_, after) = text.rsplit_once(") ")?;
    let fields: Vec<String> = after.split_whitespace().map(str::to_owned).collect();
    (fields.len() > 12).then_some(fields)
}

#[cfg(test)]
mod tests;
