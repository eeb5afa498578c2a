//! Executes one run in this process and writes its outputs.

use std::fs;
use std::panic;
use std::process::ExitCode;
use std::sync::Mutex;

use super::{CANARY, usage};
use evenkeel_runtime::simulated;
use evenkeel_sim::environment::{buggify, probes};
use evenkeel_sim::reports::coverage::Coverage;
use evenkeel_sim::reports::failure::{self, Failure, Summary};
use evenkeel_sim::reports::repro::{self, DecisionRecord, Repro};
use evenkeel_sim::reports::timeline;
use evenkeel_sim::scenarios::plan::small;
use evenkeel_sim::simulation::{self, Report, RunOptions};

/// The outputs to write.
#[derive(Debug, Clone, Default)]
pub(super) struct Outputs {
    /// File for all events, one per line.
    pub(super) record: Option<String>,
    /// File for the timeline page.
    pub(super) timeline: Option<String>,
    /// Repro file, written if the run fails.
    pub(super) repro: Option<String>,
    /// Include the decision log in the repro file.
    pub(super) with_requests: bool,
    /// Include the decision log unless the failure cannot be replayed from it.
    pub(super) is_for_replay: bool,
    /// Print the planted bug sites that the run reached.
    pub(super) with_sites: bool,
}

/// A run to execute.
pub(super) struct Job {
    pub(super) repro: Repro,
    pub(super) run_options: RunOptions,
    pub(super) log: bool,
    pub(super) outputs: Outputs,
    /// The command that reproduces the run.
    pub(super) command: String,
}

/// The failure that the panic hook recorded, for the main thread.
static PANIC_REPORT: Mutex<Option<(Failure, Vec<DecisionRecord>)>> = Mutex::new(None);

/// The result of a run, with its events.
struct Ended {
    report: Report,
    summary: Summary,
    events: Vec<simulated::record::Event>,
    names: Vec<(String, String)>,
}

/// Executes a job and prints its results. Fails if the run fails.
pub(super) fn run(job: &Job) -> ExitCode {
    let ended = match execute(job) {
        Ok(ended) => ended,
        Err(reason) => return usage(&reason),
    };
    let failed = ended.report.failure.is_some();
    write_outputs(job, ended);
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Like `run`, and also prints whether the result matches the repro file.
pub(super) fn replay(job: &Job) -> ExitCode {
    let ended = match execute(job) {
        Ok(ended) => ended,
        Err(reason) => return usage(&reason),
    };
    let was = &job.repro.oracle;
    let commit = &job.repro.commit;
    let is = ended.report.failure.as_ref().map(|failure| failure.oracle.clone());
    let same_hash = job.repro.hash.as_ref() == Some(&ended.summary.hash);
    let failed = is.is_some();
    write_outputs(job, ended);
    let name = |oracle: &Option<String>| oracle.as_deref().unwrap_or("nothing").to_owned();
    println!(
        "replay: recorded {}, found {}; {} events as at {commit}",
        name(was),
        name(&is),
        if same_hash { "the same" } else { "not the same" }
    );
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs the simulation. Fails if the job names an unknown bug or buggify point.
fn execute(job: &Job) -> Result<Ended, String> {
    let repro = &job.repro;
    if let Some(bug) = repro.planted.as_deref().filter(|bug| *bug != CANARY)
        && !simulation::plant(bug)
    {
        return Err(format!("unknown planted bug `{bug}`"));
    }
    buggify::enable(&repro.plan.knobs.buggify)?;
    if small::feature(&repro.plan).is_some() {
        evenkeel_node::buggify::draw_thresholds(repro.plan.seed);
    }
    if job.log {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(|panic| {
        let place = panic.location().map_or(String::new(), |location| format!(" ({location})"));
        let message = panic.payload_as_str().unwrap_or("no message");
        if let Some(found) = simulation::panic_report(format!("panic: {message}{place}"))
            && let Ok(mut panic_report) = PANIC_REPORT.lock()
        {
            panic_report.get_or_insert(found);
        }
    }));
    let run_options = RunOptions {
        canary: repro.planted.as_deref() == Some(CANARY),
        script: repro.requests.clone(),
        until_ms: repro.until.map(|until| until.as_millis() as u64),
        ..job.run_options.clone()
    };
    let plan = repro.plan.clone();
    let Outputs { record, timeline, .. } = &job.outputs;
    let keep = if record.is_some() || timeline.is_some() { usize::MAX } else { 0 };
    let run = simulated::run_keeping(plan.seed, keep, move || simulation::run(plan, run_options));
    panic::set_hook(default_hook);
    let mut report = run.outcome.unwrap_or_else(|_| after_panic(job));
    if let Some(failure) = &mut report.failure {
        // Running git takes as long as a small simulation.
        if !job.run_options.briefly || job.outputs.repro.is_some() {
            failure.commit = failure::commit();
        }
        failure.command.clone_from(&job.command);
    }
    let events = run.counts.values().sum();
    let summary = Summary { hash: run.hash.to_string(), events, ..report.summary.clone() };
    Ok(Ended { report, summary, events: run.recent, names: run.names })
}

fn after_panic(job: &Job) -> Report {
    let plan = &job.repro.plan;
    let panic_report = PANIC_REPORT.lock().ok().and_then(|mut panic_report| panic_report.take());
    let (failure, asked) = panic_report.unwrap_or_else(|| {
        let failure = Failure {
            oracle: "panic".to_owned(),
            claim: "the simulator panicked outside of a simulation".to_owned(),
            seed: plan.seed,
            ..Failure::default()
        };
        (failure, Vec::new())
    });
    let summary = Summary {
        seed: plan.seed,
        scenario: plan.scenario_name().to_owned(),
        simulated_s: failure.at_s,
        oracle: Some(failure.oracle.clone()),
        ..Summary::default()
    };
    Report { summary, failure: Some(failure), asked, coverage: Coverage::default() }
}

fn write_outputs(job: &Job, ended: Ended) {
    let Ended { report, summary, events, names } = ended;
    let coverage = &report.coverage;
    if let Some(path) = &job.outputs.record {
        // A request may have a line break in a key or a value.
        let lines = Vec::from_iter(events.iter().map(|it| it.to_string().replace('\n', "\\n")));
        write(path, &lines.join("\n"));
    }
    if let Some(path) = &job.outputs.timeline {
        let page = timeline::page(&timeline::Run {
            summary: &summary,
            failure: report.failure.as_ref(),
            events: &events,
            names: &names,
            command: &job.command,
        });
        write(path, &page);
    }
    if let (Some(path), Some(failure)) = (&job.outputs.repro, &report.failure) {
        let repro = Repro {
            oracle: Some(failure.oracle.clone()),
            says: failure.claim.clone(),
            commit: failure.commit.clone(),
            hash: Some(summary.hash.clone()),
            requests: match job.repro.requests.clone() {
                _ if job.outputs.with_requests => Some(report.asked),
                None if job.outputs.is_for_replay
                    && !repro::is_liveness_oracle(&failure.oracle) =>
                {
                    Some(report.asked)
                }
                requests => requests,
            },
            ..job.repro.clone()
        };
        write(path, &repro.print());
    }
    if let Some(failure) = report.failure {
        println!("{failure}\n");
    }
    println!("{coverage}{}", buggify::coverage(&job.repro.plan.knobs.buggify));
    println!("{}\n{}", probes::line(), probes::pairs_line());
    if let Some(feature) = small::feature(&job.repro.plan) {
        println!("feature: {feature}");
    }
    if job.outputs.with_sites {
        println!("sites: {}", simulation::passed_names().join(" "));
    }
    println!("{summary}");
}

fn write(path: &str, text: &str) {
    if let Err(error) = fs::write(path, text) {
        eprintln!("{path} cannot be written: {error}");
    }
}
