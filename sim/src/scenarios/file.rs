//! Scenario files. Each describes a cluster, its workload, its faults and the guarantees that must
//! hold despite them. The same file drives simulated runs and runs with real processes.
//!
//! ```yaml
//! about: One sentence for `cargo sim scenarios`.
//! nodes: 3                 # 1 to 128
//! lasts: 12s               # duration of the workload and the faults
//! clients: 5
//! think: 5ms               # maximum pause between two requests of a client
//! objects: [register, register, counter, text]
//! objects_times: 10        # repeats the list of objects
//! knobs: { heartbeat_us: 50000 }        # see `plan::Knobs`
//! settings: { voters: 3 }               # see `plan::Setting`
//! promises: { silence_max: 3s }         # see `Guarantees`
//! faults:
//!   - at: 2s..3s           # drawn from the seed
//!     times: 3             # number of repetitions
//!     every: 3s            # interval between repetitions
//!     fault: { kill: { node: any, mode: process, down: 500ms } }      # see `fault::Fault`
//! ```
//!
//! A duration is a number followed by `us`, `ms`, `s` or `min`. A node is a name such as `node-1`,
//! or `any`.
//!
//! **Invariant.** A file and a seed determine one plan. Each value that the file leaves open is
//! drawn from its own random stream, so editing one value does not change the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::plan::{Knobs, NamedWorkload, ObjectKind, Plan, Planned, Scenario, Setting, Trigger};
use crate::environment::buggify;
use crate::environment::fault::{Fault, NodeIndex, node_name};
use crate::random::Random;
use crate::reports::repro::refers_to_missing_node;

#[cfg(test)]
mod tests;

/// The largest supported cluster.
const NODE_COUNT_MAX: usize = 128;
/// More clients than this would get conflicting addresses.
const CLIENT_COUNT_MAX: usize = 64;
/// Maximum number of faults in a file, including repetitions.
const FAULT_COUNT_MAX: usize = 1_000;

/// Guarantees that a scenario adds to those of every run (linearizability, durability, and service
/// and convergence after healing). They apply until the end of the fault phase.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Guarantees {
    /// Maximum time without a reply to any client, measured from the first reply.
    pub silence_max: Option<Duration>,
    /// Maximum time for which a running node may continuously lag behind the committed entries, at
    /// any write rate. Checked only in simulation.
    pub lag_max: Option<Duration>,
    /// Maximum time for which a shard that has had a leader may lack one with a valid lease and a
    /// responsive disk, with or without client traffic. Checked only in simulation.
    pub leaderless_max: Option<Duration>,
    /// Requires that every write finds free space in the log. Checked only in simulation.
    pub free_space: Option<FreeSpaceGuarantee>,
}

/// How soon a write must find free space in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FreeSpaceGuarantee {
    /// No write waits: compaction is always ahead.
    AtOnce,
    /// A write may wait, but is not refused.
    InTime,
}

impl Guarantees {
    /// Returns the guarantees adjusted for machines that may stall for `stall`.
    #[cfg(not(madsim))]
    pub(crate) fn with_stalls(&self, stall: Duration) -> Guarantees {
        Guarantees { silence_max: self.silence_max.map(|max| max + stall), ..self.clone() }
    }

    /// Checks the longest observed lag, given with the node that lagged.
    ///
    /// # Errors
    /// The lag exceeds `lag_max`.
    pub(crate) fn check_lag(&self, lag: Option<(Duration, NodeIndex)>) -> Result<(), String> {
        let max = self.lag_max.unwrap_or(Duration::MAX);
        match lag {
            Some((lag, node)) if max < lag => {
                let name = node_name(node);
                Err(format!("{name} lagged for {lag:.3?}, the limit is {max:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the longest time without a reply, given with its start. `None` means that no request
    /// was ever answered.
    ///
    /// # Errors
    /// The time exceeds `silence_max`.
    pub fn check(&self, silence: Option<(Duration, Duration)>) -> Result<(), String> {
        let Some(max) = self.silence_max else { return Ok(()) };
        let Some((silence, from)) = silence else {
            return Err(format!(
                "no request was ever answered, the limit without a reply is {max:?}"
            ));
        };
        if silence <= max {
            return Ok(());
        }
        Err(format!(
            "no request was answered for {silence:.3?} starting at {from:.3?}, the limit is {max:?}"
        ))
    }
}

/// The additional data of a plan that comes from a scenario file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, serde::Serialize)]
pub struct ScenarioFileInfo {
    /// The file name without its extension.
    pub name: String,
    /// The guarantees that the file specifies.
    pub promises: Guarantees,
}

/// A parsed scenario file whose open values have not been drawn yet.
#[derive(Debug, Clone)]
pub struct ScenarioFile {
    name: String,
    content: Value,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    about: String,
    nodes: usize,
    lasts: Duration,
    clients: usize,
    think: Duration,
    objects: Vec<ObjectKind>,
    /// Number of repetitions of `objects`.
    objects_times: Option<usize>,
    #[serde(default)]
    workloads: Vec<NamedWorkload>,
    #[serde(default)]
    knobs: Knobs,
    #[serde(default)]
    settings: BTreeMap<Setting, u64>,
    #[serde(default)]
    promises: Guarantees,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    at: Duration,
    #[serde(default)]
    every: Duration,
    /// The probe or the area that the fault waits for, and how long after it the fault begins.
    on: Option<String>,
    #[serde(default)]
    delay: Duration,
    fault: Value,
}

impl ScenarioFile {
    /// Parses a scenario and checks that it yields a valid plan.
    ///
    /// # Errors
    /// The text is not a valid scenario.
    pub fn parse(name: &str, text: &str) -> Result<ScenarioFile, String> {
        let content = yaml_serde::from_str(text).map_err(|error| error.to_string())?;
        let file = ScenarioFile { name: name.to_owned(), content };
        file.plan(1)?;
        Ok(file)
    }

    /// Loads the scenario with this name from a directory.
    ///
    /// # Errors
    /// The file cannot be read or is not a valid scenario.
    pub fn load(directory: &Path, name: &str) -> Result<ScenarioFile, String> {
        let path = directory.join(format!("{name}.yaml"));
        let text = fs::read_to_string(&path)
            .map_err(|error| format!("unknown scenario `{name}` ({}: {error})", path.display()))?;
        ScenarioFile::parse(name, &text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Returns the one-sentence description.
    pub fn about(&self) -> &str {
        self.content["about"].as_str().unwrap_or_default()
    }

    /// Returns the scenario's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the plan for this seed.
    ///
    /// # Errors
    /// The file is not a valid scenario.
    pub fn plan(&self, seed: u64) -> Result<Plan, String> {
        let random = Random::new(seed, &format!("written {}", self.name));
        let mut rest = self.content.clone();
        let fields = rest
            .as_object_mut()
            .ok_or("a scenario must be a map with the fields `about`, `nodes`, ...")?;
        // Faults are drawn separately for each repetition.
        let entries = fields.remove("faults").unwrap_or_default();
        let rest = draw(rest, 1, &random);
        let mut content: Content =
            serde_json::from_value(rest.clone()).map_err(|error| error.to_string())?;
        check_keys(&rest["knobs"], &serde_json::to_value(&content.knobs).expect("plain data"))
            .map_err(|name| {
                format!("unknown knob `{name}`: see `Knobs` in sim/src/scenarios/plan/knobs.rs")
            })?;
        check(&content)?;
        content.settings.iter().for_each(|(setting, value)| content.knobs.set(*setting, *value));
        let faults = faults(&entries, &mut content, &random)?;
        let victim = victim(&faults, &content, &random)?;
        let plan = Plan {
            seed,
            scenario: Scenario::Written,
            node_count: content.nodes,
            victim,
            client_count: content.clients,
            think: content.think,
            objects: content.objects.repeat(content.objects_times.unwrap_or(1)),
            duration: content.lasts,
            knobs: content.knobs.with_workloads(&content.workloads),
            clocks: vec![(0, 0); content.nodes],
            faults,
            written: Some(ScenarioFileInfo { name: self.name.clone(), promises: content.promises }),
        };
        plan.check_members().map(|()| plan)
    }
}

/// Returns the directory of this repository's scenario files.
pub fn default_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")
}

/// Returns one line per scenario file in name order: its name and description, or its error.
pub fn list(directory: &Path) -> Vec<Result<String, String>> {
    let names = names(directory).into_iter();
    let line = |file: ScenarioFile| format!("{:<24} {}", file.name(), file.about());
    names.map(|name| ScenarioFile::load(directory, &name).map(line)).collect()
}

/// Returns the sorted names of the scenario files in a directory.
pub fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    let is_scenario =
        |path: &PathBuf| path.extension().is_some_and(|extension| extension == "yaml");
    let stem = |path: PathBuf| Some(path.file_stem()?.to_str()?.to_owned());
    let mut names: Vec<String> = paths.filter(is_scenario).filter_map(stem).collect();
    names.sort_unstable();
    names
}

fn check(content: &Content) -> Result<(), String> {
    let within = |what: &str, count: usize, max: usize| {
        let fits = (1..=max).contains(&count);
        if fits { Ok(()) } else { Err(format!("`{what}` is {count}, must be from 1 to {max}")) }
    };
    within("nodes", content.nodes, NODE_COUNT_MAX)?;
    within("clients", content.clients, CLIENT_COUNT_MAX)?;
    let times = content.objects_times.unwrap_or(1);
    within("objects", content.objects.len().saturating_mul(times), 1_000)?;
    for (setting, value) in &content.settings {
        let name = setting.name();
        let allowed = setting.allowed(content.nodes);
        if !allowed.contains(value) {
            let (least, most) = allowed.into_inner();
            return Err(format!("`{name}` is {value}, must be from {least} to {most}"));
        }
    }
    let mut points = content.knobs.buggify.iter().map(|entry| buggify::split(entry).0);
    if let Some(name) = points.find(|name| buggify::names().iter().all(|known| known != name)) {
        return Err(format!(
            "unknown buggify point `{name}`; available: {}",
            buggify::names().join(", ")
        ));
    }
    if content.knobs.flushes && !content.workloads.is_empty() {
        return Err("`flushes` deletes the keys of `workloads`: remove one of them".to_owned());
    }
    if content.about.is_empty() || content.lasts.is_zero() {
        return Err("`about` and `lasts` must not be empty".to_owned());
    }
    Ok(())
}

/// Returns the first key in `written` that is missing from `understood`. Without this check, a
/// misspelled key would be ignored silently.
fn check_keys<'a>(written: &'a Value, understood: &Value) -> Result<(), &'a str> {
    match (written, understood) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().try_for_each(|(name, value)| {
            check_keys(value, understood.get(name).ok_or(name.as_str())?)
        }),
        (Value::Array(values), Value::Array(others)) => {
            values.iter().zip(others).try_for_each(|(value, other)| check_keys(value, other))
        }
        _ => Ok(()),
    }
}

/// Rejects faults beyond the supported bounds. For example, a clock drift above the lease bound
/// legitimately causes wrong replies.
fn check_bounds(fault: &Fault, content: &Content) -> Result<(), String> {
    let bound = content.knobs.drift_ppm;
    match fault {
        Fault::ClockDrift { ppm, .. } if bound < ppm.unsigned_abs() => {
            Err(format!("a drift of {ppm} ppm exceeds the lease bound: `drift_ppm` is {bound}"))
        }
        Fault::DiskSlow { times, .. } if 1_000 < *times => {
            Err(format!("a disk slowdown of {times} exceeds the maximum of 1000"))
        }
        _ => Ok(()),
    }
}

/// Records the trigger of an entry. Equal faults cannot be told apart, so they must have the same one.
fn set_trigger(
    entry: &Entry,
    fault: &Fault,
    earlier: &[Planned],
    knobs: &mut Knobs,
) -> Result<(), String> {
    let trigger = match entry.on.as_deref().map(|name| (name, Trigger::new(name, entry.delay))) {
        Some((_, Some(trigger))) => Some(trigger),
        Some((name, None)) => {
            return Err(format!("unknown probe `{name}`: see `cargo sim probes`"));
        }
        None if entry.delay.is_zero() => None,
        None => return Err("`delay` needs a probe in `on`".to_owned()),
    };
    if earlier.iter().any(|it| it.fault == *fault) && knobs.trigger_of(fault) != trigger {
        return Err("an equal fault has another `on` or `delay`: change a duration".to_owned());
    }
    trigger.into_iter().for_each(|trigger| knobs.add_trigger(fault, trigger));
    Ok(())
}

fn faults(entries: &Value, content: &mut Content, random: &Random) -> Result<Vec<Planned>, String> {
    let mut faults: Vec<Planned> = Vec::new();
    let nothing = Vec::new();
    let list = if entries.is_null() { Some(&nothing) } else { entries.as_array() };
    let list = list.ok_or("`faults` must be a list: start each fault with a dash")?;
    for (number, entry) in (1..).zip(list) {
        let wrong = |error: String| format!("fault {number}: {error}");
        let times = entry.get("times").map_or(Some(1), Value::as_u64);
        let times = times.filter(|times| (1..=FAULT_COUNT_MAX as u64).contains(times));
        let times =
            times.ok_or_else(|| wrong(format!("`times` must be 1 to {FAULT_COUNT_MAX}")))?;
        let mut once = entry.clone();
        once.as_object_mut().map(|fields| fields.remove("times"));
        for repetition in 0..times {
            let random = random.child(&format!("fault {number}.{repetition}"));
            let drawn = draw(once.clone(), content.nodes as u64, &random);
            let drawn: Entry =
                serde_json::from_value(drawn).map_err(|error| wrong(error.to_string()))?;
            let source = drawn.fault.to_string();
            let fault: Fault = serde_json::from_value(drawn.fault.clone())
                .map_err(|error| wrong(format!("{error}, in {source}")))?;
            check_keys(&drawn.fault, &serde_json::to_value(&fault).expect("a fault is plain data"))
                .map_err(|name| wrong(format!("unknown field `{name}` in {source}")))?;
            check_bounds(&fault, content).map_err(wrong)?;
            if refers_to_missing_node(&fault, content.nodes) {
                return Err(wrong(format!(
                    "the cluster has only {} nodes: {fault}",
                    content.nodes
                )));
            }
            let later = drawn.every.checked_mul(repetition as u32);
            let at = later.and_then(|later| drawn.at.checked_add(later)).unwrap_or(Duration::MAX);
            if at >= content.lasts {
                return Err(wrong(format!(
                    "starts at {at:?}, but the scenario ends at {:?}",
                    content.lasts
                )));
            }
            set_trigger(&drawn, &fault, &faults, &mut content.knobs).map_err(wrong)?;
            faults.push(Planned { at, fault });
            if faults.len() > FAULT_COUNT_MAX {
                return Err(wrong(format!("more than {FAULT_COUNT_MAX} faults")));
            }
        }
    }
    faults.sort_by_key(|planned| planned.at);
    Ok(faults)
}

/// Returns the only node that may lose flushed data. With a single such node, every reported loss
/// is a real bug.
fn victim(faults: &[Planned], content: &Content, random: &Random) -> Result<NodeIndex, String> {
    let loses = |planned: &Planned| match planned.fault {
        Fault::Wipe { node, .. } | Fault::Rot { node, .. } | Fault::BadReads { node, .. } => {
            Some(node)
        }
        Fault::Readmit { node, .. } | Fault::LostFlush { node, .. } => Some(node),
        Fault::DiskErrors { node, flush_ppm, .. } if flush_ppm > 0 => Some(node),
        _ => None,
    };
    let victims: BTreeSet<NodeIndex> = faults.iter().filter_map(loses).collect();
    let names: Vec<String> = victims.iter().copied().map(node_name).collect();
    let is_swapped = |planned: &Planned| match planned.fault {
        Fault::SwapDisks { left, right, .. } => victims.contains(&left) || victims.contains(&right),
        _ => false,
    };
    if faults.iter().any(is_swapped) {
        return Err(format!("{} loses flushed data, so its disk must not be swapped", names[0]));
    }
    match (names.len(), content.nodes) {
        (0, nodes) => Ok(random.child("victim").below(nodes.max(1) as u64) as NodeIndex),
        (1, 3..) => Ok(victims.into_iter().next().unwrap_or_default()),
        (1, nodes) => Err(format!(
            "{} loses flushed data, which needs at least 3 nodes, not {nodes}",
            names[0]
        )),
        _ => Err(format!("{} lose flushed data, but at most one node may", names.join(" and "))),
    }
}

/// Replaces durations, node names and ranges with concrete values.
fn draw(value: Value, nodes: u64, random: &Random) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, value)| {
                let value = draw(value, nodes, &random.child(&name));
                (name, value)
            })
            .collect(),
        Value::Array(values) => {
            let draws = (0..).zip(values);
            draws.map(|(at, value)| draw(value, nodes, &random.child(&format!("{at}")))).collect()
        }
        Value::String(text) => resolve(&text, nodes, random).unwrap_or(Value::String(text)),
        other => other,
    }
}

fn resolve(text: &str, nodes: u64, random: &Random) -> Option<Value> {
    let mut random = random.child("draw");
    if text == "any" {
        return Some(json!(random.below(nodes)));
    }
    if let Some(number) = text.strip_prefix("node-") {
        return Some(json!(number.parse::<u64>().ok()?.checked_sub(1)?));
    }
    let duration = match text.split_once("..") {
        None => time(text)?,
        Some((low, high)) => {
            let low = time(low)?.as_micros() as u64;
            let high = time(high)?.as_micros() as u64;
            Duration::from_micros((low < high).then(|| random.between(low, high))?)
        }
    };
    Some(json!(duration))
}

/// Parses a duration such as `250ms` or `1.5s`.
fn time(text: &str) -> Option<Duration> {
    let at = text.find(|character: char| character.is_ascii_alphabetic())?;
    let (number, unit) = text.split_at(at);
    let seconds = match unit {
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "min" => 60.0,
        _ => return None,
    };
    let number: f64 = number.parse().ok()?;
    // Round to whole microseconds, so that the plan has exactly the value in the file.
    let micros = (number * seconds * 1e6).round();
    (0.0..1e15).contains(&micros).then(|| Duration::from_micros(micros as u64))
}
