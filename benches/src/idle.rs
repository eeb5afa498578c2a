//! `idle`: measures the CPU usage of servers without load.

use std::time::Duration;

use clap::Args;

use crate::console::say;
use crate::error::BenchError;
use crate::report::median;
use crate::target::{self, Kind, ServerArguments, Target};
use crate::{clock, cpu};

/// Time for the initial elections and segment creation to finish.
const STARTUP_TIME: Duration = Duration::from_secs(3);

/// Arguments of `idle`.
#[derive(Debug, Args)]
pub struct IdleArguments {
    /// Servers to measure, in order.
    #[arg(value_enum, default_values_t = [Kind::Node, Kind::Cluster], num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// Measurement time for each server.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) seconds: u16,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

pub(crate) fn run(arguments: &IdleArguments) -> Result<(), BenchError> {
    target::pin_self(&arguments.server)?;
    say("CPU usage per process, in percent of one core (median of one-second samples)");
    for (index, &kind) in (0..).zip(&arguments.targets) {
        let target = Target::start(kind, index, &arguments.server)?;
        clock::pause(STARTUP_TIME);
        let seconds = (0..arguments.seconds).map(|_| watch(&target.place.processes));
        let seconds = seconds.collect::<Result<Vec<_>, _>>()?;
        let figure =
            |index| format!(" {:>6.2}", median(seconds.iter().map(|all: &Vec<f64>| all[index])));
        let figures: String = (0..target.place.processes.len()).map(figure).collect();
        say(&format!("{:<16}{figures}", kind.name()));
    }
    Ok(())
}

/// Returns each process's CPU usage over the next second, in percent.
fn watch(processes: &[u32]) -> Result<Vec<f64>, BenchError> {
    let used_ns = || processes.iter().map(|&process| cpu::Threads::of(&[process])).collect();
    let before: Result<Vec<_>, _> = used_ns();
    let begun_ns = clock::now_ns();
    clock::pause(Duration::from_secs(1));
    let after = used_ns()?;
    let passed_ns = (clock::now_ns() - begun_ns) as f64;
    let percent = |(before, after): (cpu::Threads, cpu::Threads)| {
        100.0 * after.ns_since(&before) as f64 / passed_ns
    };
    Ok(before?.into_iter().zip(after).map(percent).collect())
}
