//! Console output.

use std::io::Write;

/// Prints a line to stdout and flushes it. A closed pipe (as with `| head`) does not abort the
/// benchmark.
pub(crate) fn say(line: &str) {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}").and_then(|()| output.flush()).ok();
}
