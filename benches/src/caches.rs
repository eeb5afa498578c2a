//! `caches`: compares Evenkeel's store with other in-memory caches, all in this process.
//!
//! **Invariant.** All caches hold the same keys and get the same lookups. Where there is a choice,
//! it favours the other caches: they store integers inline, while Evenkeel stores byte strings.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::error::BenchError;
use crate::trace::Format;

mod hits;
mod lookups;
mod memory;

/// Arguments of `caches`.
#[derive(Debug, Args)]
pub struct CachesArguments {
    /// What to measure.
    #[arg(value_enum)]
    question: Question,
    /// Number of keys.
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Number of rounds.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Lookups per cache and round.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    requests: u64,
    /// For `hits`: the trace file and its format.
    #[arg(long, value_name = "FORMAT:FILE", value_parser = crate::hit_ratio::named)]
    trace: Option<(Format, PathBuf)>,
    /// For `hits`: cache sizes, in percent of the trace's distinct keys.
    #[arg(long, value_delimiter = ',', default_values_t = [1.0, 10.0, 25.0])]
    percent: Vec<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Question {
    /// Lookup time, for single and batched lookups, and memory per entry.
    Lookups,
    /// Hit ratio on a real trace.
    Hits,
}

pub(crate) fn run(arguments: &CachesArguments) -> Result<(), BenchError> {
    match arguments.question {
        Question::Lookups => lookups::run(arguments),
        Question::Hits => hits::run(arguments),
    }
}
