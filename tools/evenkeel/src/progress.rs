//! Progress reporting on stderr. On a terminal, one line is updated in place. Otherwise a new line
//! is printed periodically.

use evenkeel_runtime::clock;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::output::print_notice;

/// Update interval on a terminal, in microseconds.
const TERMINAL_US: u64 = 200_000;
/// Interval between lines when stderr is not a terminal, in microseconds.
const LINE_US: u64 = 10_000_000;

pub(crate) struct Progress {
    line: ProgressBar,
    started_us: u64,
    printed_us: u64,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let started_us = clock::monotonic_us();
        let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
        let line = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);
        Progress { line, started_us, printed_us: started_us }
    }

    /// Prints the line that `format_line` builds from the elapsed seconds, if an update is due.
    pub(crate) fn at(&mut self, format_line: impl FnOnce(f64) -> String) {
        let now_us = clock::monotonic_us();
        let interval_us = if self.line.is_hidden() { LINE_US } else { TERMINAL_US };
        if now_us.saturating_sub(self.printed_us) < interval_us {
            return;
        }
        self.printed_us = now_us;
        let line = format_line(self.seconds());
        if self.line.is_hidden() { print_notice(&line) } else { self.line.set_message(line) }
    }

    /// Prints a message on its own line, so that the next update does not overwrite it.
    pub(crate) fn note(&self, text: &str) {
        self.line.suspend(|| print_notice(text));
    }

    /// Returns the seconds elapsed since the start.
    pub(crate) fn seconds(&self) -> f64 {
        clock::monotonic_us().saturating_sub(self.started_us) as f64 / 1e6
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
