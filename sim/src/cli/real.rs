//! The `evenkeel-sim real` command, which `cargo sim --real` runs inside new namespaces.

use std::path::PathBuf;
use std::process::ExitCode;

use evenkeel_runtime::block_on;
use evenkeel_sim::environment::real::{self, Report, RunPaths};
use evenkeel_sim::scenarios::file::{self, ScenarioFile};
use evenkeel_sim::scenarios::plan::Plan;

const USAGE: &str = "\
evenkeel-sim names
evenkeel-sim real SCENARIO SEED BINARY DIRECTORY [OLDER]    run inside new network, mount and PID namespaces

This build uses real clocks, disks and networks and cannot simulate. `cargo sim --real` creates the
namespaces, and `cargo sim` builds and runs the simulator. See `cargo sim help`.";

/// Exit code if none of the scenario's faults is supported with real processes.
const EXIT_SKIPPED: u8 = 77;

pub(crate) fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if words == ["names"] {
        file::names(&file::default_directory()).iter().for_each(|name| println!("{name}"));
        return ExitCode::SUCCESS;
    }
    let ["real", scenario, seed, binary, directory, ref rest @ ..] = words[..] else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let older = rest.first().map(PathBuf::from);
    let paths = RunPaths { binary: PathBuf::from(binary), older, folder: PathBuf::from(directory) };
    match plan(scenario, seed).and_then(|plan| run_plan(plan, &paths)) {
        Ok(code) => code,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::from(2)
        }
    }
}

fn plan(scenario: &str, seed: &str) -> Result<Plan, String> {
    let seed = seed.parse().map_err(|_| format!("`{seed}` is not a seed"))?;
    ScenarioFile::load(&file::default_directory(), scenario)?.plan(seed)
}

fn run_plan(plan: Plan, paths: &RunPaths) -> Result<ExitCode, String> {
    let name = plan.scenario_name().to_owned();
    let nodes = plan.node_count;
    let seed = plan.seed;
    if !real::has_supported_faults(&plan) {
        println!("real skipped scenario={name}: its faults need the simulator");
        return Ok(ExitCode::from(EXIT_SKIPPED));
    }
    let report = block_on(real::run(plan, paths))?;
    let Report { failure, left_out, notes, operations, silence } = report;
    let verdict = match &failure {
        None => "ok".to_owned(),
        Some(failure) => {
            println!("{}", notes.join("\n"));
            println!("\n{failure}\n");
            format!("FAILED oracle={}", failure.oracle)
        }
    };
    let (answered, unknown) = operations;
    let silence = silence.map_or(0, |silence| silence.as_millis());
    println!(
        "real {verdict} scenario={name} seed={seed} nodes={nodes} operations={answered} \
         unknown={unknown} silence_ms={silence}"
    );
    for fault in left_out {
        println!("  skipped, needs the simulator: {fault}");
    }
    Ok(if failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
