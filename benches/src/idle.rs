//! `idle`: what servers take of a processor while nobody asks them anything.

use std::time::Duration;

use clap::Args;

use crate::console::say;
use crate::error::BenchError;
use crate::report::median;
use crate::target::{self, Kind, ServerArguments, Target};
use crate::{clock, cpu};

/// Elections are over by then, and the first segments made.
const SETTLING: Duration = Duration::from_secs(3);

/// `idle`'s part of a command line.
#[derive(Debug, Args)]
pub struct IdleArguments {
    /// The servers, in the order of their turns.
    #[arg(value_enum, default_values_t = [Kind::Node, Kind::Cluster], num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// For how long each is watched.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) seconds: u16,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

pub(crate) fn run(arguments: &IdleArguments) -> Result<(), BenchError> {
    target::pin_self(&arguments.server)?;
    say("percent of one processor for each process: the median of its seconds");
    for (index, &kind) in (0..).zip(&arguments.targets) {
        let target = Target::start(kind, index, &arguments.server)?;
        clock::pause(SETTLING);
        let seconds = (0..arguments.seconds).map(|_| watch(&target.place.processes));
        let seconds = seconds.collect::<Result<Vec<_>, _>>()?;
        let figure =
            |index| format!(" {:>6.2}", median(seconds.iter().map(|all: &Vec<f64>| all[index])));
        let figures: String = (0..target.place.processes.len()).map(figure).collect();
        say(&format!("{:<16}{figures}", kind.name()));
    }
    Ok(())
}

/// What each takes in the next second, in percent.
fn watch(processes: &[u32]) -> Result<Vec<f64>, BenchError> {
    let used_ns = || processes.iter().map(|&process| cpu::threads_ns(process)).collect();
    let (before, begun_ns): (Result<Vec<_>, _>, _) = (used_ns(), clock::now_ns());
    clock::pause(Duration::from_secs(1));
    let (after, passed_ns) = (used_ns()?, (clock::now_ns() - begun_ns) as f64);
    let percent =
        |(before, after): (u64, u64)| 100.0 * after.saturating_sub(before) as f64 / passed_ns;
    Ok(before?.into_iter().zip(after).map(percent).collect())
}
