//! `cargo sim bench`: measures simulated time per second of real time on one core.

use std::time::Instant;

use super::Options;
use super::campaign::Campaign;
use super::simulator::{Error, Simulator};

const SEEDS: u64 = 20;

/// Measures an idle cluster of five nodes.
#[expect(clippy::disallowed_methods, reason = "measures real elapsed time")]
fn idle(simulator: &Simulator) -> Result<bool, Error> {
    let begun = Instant::now();
    let output = simulator.capture(&["idle".to_owned()])?;
    let real = begun.elapsed().as_secs_f64();
    let simulated = output.split([' ', '=']).nth(1).and_then(|value| value.parse::<f64>().ok());
    let Some(simulated) = simulated else { return Ok(false) };
    println!("idle: {simulated:.0} s simulated in {real:.1} s real: {:.0} x", simulated / real);
    Ok(true)
}

/// Runs seeds of the `standard`, `swarm` and `quiet` scenarios one at a time and prints the rates.
pub(super) fn bench(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let mut is_ok = options.scenario.is_some() || idle(simulator)?;
    let selected = options.scenario.clone();
    let scenarios = selected.map_or_else(
        || ["standard", "swarm", "quiet"].map(str::to_owned).to_vec(),
        |name| vec![name],
    );
    for scenario in scenarios {
        let one = Options { scenario: Some(scenario.clone()), jobs: 1, ..options.clone() };
        let mut campaign = Campaign::new(&one, options.from.unwrap_or(1));
        campaign.seeds_max = options.seeds.unwrap_or(SEEDS);
        campaign.stops_at_failure = false;
        let result = campaign.run(simulator, |_| ())?;
        is_ok &= result.failed.is_empty();
        let outcomes = || result.passed.iter().chain(&result.failed);
        let simulated: f64 = outcomes().map(|outcome| outcome.number("simulated_s")).sum();
        let operations: f64 = outcomes().map(|outcome| outcome.number("operations")).sum();
        let real: f64 = outcomes().map(|outcome| outcome.took.as_secs_f64()).sum();
        println!(
            "{scenario}: {} seeds ({} failed), {simulated:.0} s simulated in {real:.1} s real: \
             {:.0} x; {:.0} simulated minutes per core-hour; {:.0} client operations per second",
            result.count,
            result.failed.len(),
            simulated / real,
            simulated / 60.0 / (real / 3600.0),
            operations / real,
        );
    }
    Ok(is_ok)
}
