//! Progress reporting on stderr. On a terminal, one line is updated in place. Otherwise a new line
//! is printed periodically.

use std::io::{IsTerminal, Write};

use evenkeel_runtime::clock;

use crate::output::print_notice;

/// Update interval on a terminal, in microseconds.
const TERMINAL_US: u64 = 200_000;
/// Interval between lines when stderr is not a terminal, in microseconds.
const LINE_US: u64 = 10_000_000;

pub(crate) struct Progress {
    is_terminal: bool,
    started_us: u64,
    printed_us: u64,
    has_line: bool,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let started_us = clock::monotonic_us();
        let is_terminal = std::io::stderr().is_terminal();
        Progress { is_terminal, started_us, printed_us: started_us, has_line: false }
    }

    /// Prints the line that `format_line` builds from the elapsed seconds, if an update is due.
    pub(crate) fn at(&mut self, format_line: impl FnOnce(f64) -> String) {
        let now_us = clock::monotonic_us();
        let interval_us = if self.is_terminal { TERMINAL_US } else { LINE_US };
        if now_us.saturating_sub(self.printed_us) < interval_us {
            return;
        }
        self.printed_us = now_us;
        let line = format_line(self.seconds());
        if self.is_terminal {
            // Return to the first column and erase the rest of the previous line.
            write!(std::io::stderr(), "\r{line}\x1b[K").ok();
            self.has_line = true;
        } else {
            print_notice(&line);
        }
    }

    /// Prints a message on its own line, so that the next update does not overwrite it.
    pub(crate) fn note(&mut self, text: &str) {
        self.clear();
        print_notice(text);
    }

    /// Returns the seconds elapsed since the start.
    pub(crate) fn seconds(&self) -> f64 {
        clock::monotonic_us().saturating_sub(self.started_us) as f64 / 1e6
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.has_line) {
            write!(std::io::stderr(), "\r\x1b[K").ok();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Formats a byte count in MiB.
pub(crate) fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Formats a bar and a percentage.
pub(crate) fn bar(done: u64, total: u64) -> String {
    let percent = (100 * done / total.max(1)).min(100) as usize;
    format!("[{:<20}] {percent:>3}%", "#".repeat(percent / 5))
}
