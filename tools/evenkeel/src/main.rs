//! The `evenkeel` binary. It wires the library crates together and has no cluster logic of its own.
//!
//! `up` runs a cluster on one machine, and `serve` runs one node of any cluster. The other commands
//! access a node as an ordinary client, or work on its files.

use std::process::ExitCode;

use clap::FromArgMatches;
use evenkeel_bench::{BenchError, Benchmark};
// Only its features are needed, but Cargo warns of a dependency that no target names.
#[cfg(test)]
use test_features as _;

use crate::arguments::ConfigCommand;
use crate::command_line::{Arguments, Command, completions};
use crate::config::Sources;
use crate::failure::{Exit, Failure};
use crate::output::{print_notice, write_out};

mod allocator;
mod arguments;
mod auth;
mod certs;
mod cluster;
mod command_line;
mod config;
mod connection;
mod data;
mod descriptors;
mod export;
mod failure;
mod flag_values;
mod health;
mod hot_keys;
mod import;
mod input;
mod inspect;
mod key;
mod key_file;
mod keyspace;
mod listing;
mod memory;
mod memory_limit;
mod output;
mod process_memory;
mod progress;
mod repair;
mod scrub;
mod serve;
mod shard_counts;
mod snapshot;
mod status;
mod up;

const SIM_HELP: &str = "\
The simulator is a separate build and is not included in this binary.
Run it from a clone of the repository:

  cargo sim                 run random seeds until one fails
  cargo sim 4711            replay one seed and print its report
  cargo sim --seeds 100     run 100 seeds
  cargo sim --help          show all options";

fn main() -> ExitCode {
    let matches = command_line::overview::command().get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match run(&arguments.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            print_notice(&failure.to_string());
            failure.exit_code()
        }
    }
}

fn run(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Up(arguments) => up::run(arguments),
        Command::Serve(arguments) => serve::run(arguments),
        Command::Config(ConfigCommand::Check { file, settings }) => serve::check(file, settings),
        Command::Config(ConfigCommand::Show { file, settings }) => {
            show_config(Sources { file: file.clone(), settings: settings.clone() })
        }
        Command::Config(ConfigCommand::Default) => write_out(config::DEFAULT_TEXT.as_bytes()),
        Command::Get(arguments) => data::get(arguments),
        Command::Set(arguments) => data::set(arguments),
        Command::Del(arguments) => data::del(arguments),
        Command::Ttl(arguments) => data::ttl(arguments),
        Command::Scan(arguments) => data::scan(arguments),
        Command::Status(arguments) => status::run(arguments),
        Command::Health(arguments) => health::run(arguments),
        Command::HotKeys(arguments) => hot_keys::run(arguments),
        Command::Cluster(command) => cluster::run(command),
        Command::Keyspace(command) => keyspace::run(command),
        Command::Auth(command) => auth::run(command),
        Command::Snapshot(command) => snapshot::run(command),
        Command::Export(arguments) => export::run(arguments),
        Command::Import(arguments) => import::run(arguments),
        Command::Repair(arguments) => repair::run(arguments),
        Command::Scrub(arguments) => scrub::run(arguments),
        Command::Inspect(arguments) => inspect::run(arguments),
        Command::Key(command) => key::run(command),
        Command::Certs(command) => certs::run(command),
        Command::Bench(benchmark) => bench(benchmark),
        Command::Completions(arguments) => completions::run(arguments),
        Command::Sim => write_out(format!("{SIM_HELP}\n").as_bytes()),
    }
}

fn show_config(sources: Sources) -> Result<(), Failure> {
    let text = sources.render()?;
    if let Some(warning) = config::Environment::warning() {
        print_notice(&warning);
    }
    write_out(text.as_bytes())
}

fn bench(benchmark: &Benchmark) -> Result<(), Failure> {
    benchmark.run().map_err(|error| match error {
        BenchError::Usage(message) => Failure::new(Exit::Usage, message),
        BenchError::Broken(message) => Failure::new(Exit::Failed, message),
        error => Failure::new(Exit::Unavailable, "the benchmark failed").because(&error),
    })
}
