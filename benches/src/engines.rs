//! `engines`: compares Evenkeel's log and index with other storage engines and with the raw device.
//!
//! Each engine implements a small trait with durable puts and reads. Costs are measured from
//! outside: CPU time from `/proc/PID/stat`, I/O bytes from `/proc/PID/io`, and the size of the data
//! directory.
//!
//! **Invariant.** The engines run in turn with the same keys and values. Results that are compared
//! with the raw device are measured within the same minute as the device.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use self::device::Raw;
use self::embedded::Embedded;
use self::fjall::Fjall;
use self::foyer::Foyer;
use self::log::Log;
use self::node::Node;
use self::redb::Redb;
use crate::error::BenchError;
use crate::report::median;
use crate::target::ServerArguments;

mod commits;
mod device;
mod embedded;
mod fjall;
mod foyer;
mod gets;
mod log;
mod node;
mod overwrites;
mod reads;
mod redb;
mod usage;

/// Number of concurrent reads.
const DEPTH: usize = 32;
/// Number of puts per commit during the initial fill.
const FILL_SIZE: u64 = 1000;

/// Arguments of `engines`.
#[derive(Debug, Args)]
pub struct EnginesArguments {
    /// What to measure.
    #[arg(value_enum)]
    question: Question,
    /// Engines to measure. Defaults to all that support the measurement.
    #[arg(value_enum)]
    engines: Vec<Name>,
    /// Number of keys.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Value size in bytes.
    #[arg(long, default_value_t = 1000)]
    value_size: usize,
    /// Number of puts per commit.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    group: u64,
    /// For `overwrites`: number of puts, as a multiple of the number of keys.
    #[arg(long, default_value_t = 3)]
    times: u64,
    /// Number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// For `commits`, `reads` and `gets`: duration of each measurement.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// For `commits`: write the latencies to FILE-ENGINE.hgrm, FILE-ENGINE.hlog and FILE.svg.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    server: ServerArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Question {
    /// Latency of a durable commit, compared with a write and fsync on the raw device.
    Commits,
    /// Write amplification and space amplification under repeated overwrites.
    Overwrites,
    /// Reads of values that are not in memory, compared with `fio`.
    Reads,
    /// Single reads of values that are in memory, from one thread.
    Gets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Name {
    /// Evenkeel's log and index in this process, without compaction.
    Log,
    /// An Evenkeel node over its socket, including compaction and checkpoints.
    Node,
    /// The crate `evenkeel-db` in this process, including compaction and checkpoints.
    Db,
    /// fjall, an LSM tree.
    Fjall,
    /// redb, a copy-on-write B-tree.
    Redb,
    /// foyer, a hybrid memory and disk cache.
    Foyer,
    /// No engine: direct block writes to a file.
    Raw,
}

/// A storage engine under test.
trait Engine {
    /// Writes `value` to all `keys`. The writes are durable when this returns.
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError>;

    /// Reads `keys`, `DEPTH` at a time, and returns how many were found.
    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError>;

    /// Returns the directory that holds all of the engine's files.
    fn data_dir(&self) -> &Path;

    /// Returns the process whose CPU time and I/O are attributed to the engine.
    fn process(&self) -> u32 {
        std::process::id()
    }
}

pub(crate) fn run(arguments: &EnginesArguments) -> Result<(), BenchError> {
    let supported: &[Name] = match arguments.question {
        Question::Commits => &[Name::Raw, Name::Log, Name::Node, Name::Db, Name::Fjall, Name::Redb],
        Question::Overwrites => &[Name::Node, Name::Db, Name::Fjall, Name::Redb],
        Question::Reads => &[Name::Log, Name::Fjall, Name::Redb, Name::Foyer],
        Question::Gets => &[Name::Db, Name::Fjall, Name::Redb],
    };
    if let Some(name) = arguments.engines.iter().find(|name| !supported.contains(name)) {
        let question = arguments.question;
        return Err(BenchError::Usage(format!("`{name:?}` does not support `{question:?}`")));
    }
    let names = if arguments.engines.is_empty() { supported } else { &arguments.engines };
    match arguments.question {
        Question::Commits => commits::run(arguments, names),
        Question::Overwrites => overwrites::run(arguments, names),
        Question::Reads => reads::run(arguments, names),
        Question::Gets => gets::run(arguments, names),
    }
}

/// Opens an engine in a new directory.
fn open(name: Name, arguments: &EnginesArguments) -> Result<Box<dyn Engine>, BenchError> {
    let named = format!("{}-{name:?}", std::process::id()).to_lowercase();
    let dir = arguments.server.dir.join(named);
    if name != Name::Node {
        std::fs::create_dir_all(&dir).map_err(BenchError::file(&dir))?;
    }
    Ok(match name {
        Name::Log => Box::new(Log::open(dir)?),
        Name::Node => Box::new(Node::start(&arguments.server)?),
        Name::Db => Box::new(Embedded::open(dir)?),
        Name::Fjall => Box::new(Fjall::open(dir)?),
        Name::Redb => Box::new(Redb::open(dir)?),
        Name::Foyer => Box::new(Foyer::open(dir)?),
        Name::Raw => Box::new(Raw::open(dir)?),
    })
}

/// Writes every key once.
fn fill(engine: &mut dyn Engine, keys: u64, value: &[u8]) -> Result<(), BenchError> {
    for first in (0..keys).step_by(FILL_SIZE as usize) {
        let group: Vec<u64> = (first..keys.min(first + FILL_SIZE)).collect();
        engine.commit(&group, value)?;
    }
    Ok(())
}

fn failed(what: &str) -> impl Fn(Box<dyn std::error::Error>) -> BenchError + '_ {
    move |error| BenchError::Broken(format!("{what}: {error}"))
}

/// Returns the median of the per-round ratios of `figures` to `base`.
fn ratio(figures: &[f64], base: &[f64]) -> f64 {
    median(figures.iter().zip(base).map(|(figure, base)| figure / base))
}
