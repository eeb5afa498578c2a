//! Writes a command's result to standard output, and notices to standard error.

use std::borrow::Borrow;
use std::io::Write;

use clap::ValueEnum;
use serde::Serialize;
use tabwriter::TabWriter;

use crate::failure::{Exit, Failure};

/// A list has at most this many names.
pub(crate) const NAMED_COUNT_MAX: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    Text,
    /// A JSON document.
    Json,
}

/// Prints a result in the requested output format.
pub(crate) fn show(output: Output, document: &impl Serialize, text: &str) -> Result<(), Failure> {
    write_out(format_result(output, document, text).as_bytes())
}

pub(crate) fn format_result(output: Output, document: &impl Serialize, text: &str) -> String {
    match output {
        Output::Text => text.to_owned(),
        Output::Json => {
            serde_json::to_string_pretty(document).expect("the report serializes to JSON") + "\n"
        }
    }
}

/// Appends `rows` as a table with aligned columns. An empty column is left out.
pub(crate) fn write_table<const COLUMNS: usize>(text: &mut String, rows: &[[String; COLUMNS]]) {
    let is_used = |column: &usize| rows.iter().any(|row| !row[*column].is_empty());
    let columns = Vec::from_iter((0..COLUMNS).filter(is_used));

    let mut table = TabWriter::new(Vec::new()).minwidth(0);
    for row in rows {
        // A tab or a line break in a cell would start another one.
        let cells = columns.iter().map(|column| row[*column].replace(['\t', '\n'], " "));
        writeln!(table, "{}", Vec::from_iter(cells).join("\t")).expect("memory takes any write");
    }

    let table = table.into_inner().expect("memory takes any write");
    text.extend(String::from_utf8_lossy(&table).lines().flat_map(|line| [line.trim_end(), "\n"]));
}

/// Prints a diagnostic message to stderr.
pub(crate) fn print_notice(text: &str) {
    writeln!(std::io::stderr(), "evenkeel: {text}").ok();
}

/// Writes bytes to stdout. A broken pipe (as with `| head`) is not an error.
pub(crate) fn write_out(bytes: &[u8]) -> Result<(), Failure> {
    let mut output = std::io::stdout().lock();
    match output.write_all(bytes).and_then(|()| output.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Exit::Internal, "cannot write to stdout").because(&error))
        }
        _ => Ok(()),
    }
}

/// Lists the first few names, and counts the rest.
pub(crate) fn abridged(names: &[impl Borrow<str>]) -> String {
    match names.split_at_checked(NAMED_COUNT_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
