//! What the `splits` workload adds to the consensus keyspaces: key ranges, splits and ordered scans.
//!
//! A scan counts as a read of every key, so it must miss none and return no replaced value.

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::paxos::KEY_COUNT;
use super::probe::{Probe, RETRY_PAUSE};
use crate::random::Random;
use crate::reports::text::{describe, describe_all};
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// The padding of a value, with which a few keys reach the smallest split size.
pub(super) const PADDING_BYTES: usize = 100;
/// A client of the command model requests a split once in this many pipelines.
pub(crate) const PIPELINES_PER_SPLIT: u64 = 60;
/// The steps that scan, with their commands.
pub(super) const SCANS: [(&str, &str); 2] =
    [("UP", "KEYRANGE - + COUNT 99 WITHVALUES"), ("DOWN", "KEYRANGE - + COUNT 99 WITHVALUES REV")];

/// Ranges need proxy mode.
pub(crate) fn is_enabled(world: &World) -> bool {
    let knobs = &world.plan.knobs;
    knobs.has_workload(NamedWorkload::Splits) && !knobs.redirect
}

pub(super) fn draw_key(random: &mut Random) -> String {
    format!("key:{}", random.below(KEY_COUNT))
}

pub(super) fn scan_of(step: &str) -> Option<&'static str> {
    SCANS.iter().find(|(name, _)| *name == step).map(|(_, command)| *command)
}

/// Converts the reply of a scan to the value of each key. Any other reply has none.
pub(super) fn values_of(step: &str, reply: &Reply) -> Result<Vec<Reply>, String> {
    let (Some(command), Reply::Array(items)) = (scan_of(step), reply) else {
        return Ok(Vec::new());
    };
    let mut values = vec![Reply::Null; KEY_COUNT as usize];
    let mut keys = Vec::new();
    for item in items.chunks(2) {
        let number = (0..values.len()).find(|it| item[0] == Reply::bulk(format!("key:{it}")));
        let (Some(number), [Reply::Bulk(key), value]) = (number, item) else {
            return Err(format!("a scan returned {}", describe_all(item)));
        };
        values[number] = value.clone();
        keys.push(key);
    }
    let is_ordered = keys.is_sorted_by(|a, b| if command.ends_with("REV") { b < a } else { a < b });
    is_ordered
        .then_some(values)
        .ok_or_else(|| format!("a scan returned keys out of order: {}", describe(reply)))
}

/// Waits for the splits to end, and checks that each key is then in exactly one range.
pub(super) async fn check(world: &World, probe: &mut Probe<'_>) {
    let list = format!("EVENKEEL KEYSPACE RANGES {}", probe.keyspace);
    loop {
        let ranges = probe.ask(&list).await;
        let size = probe.ask("DBSIZE").await;
        let keys = probe.ask("KEYS *").await;
        if let (Some(0), Some(stored)) = (sum(&ranges, "filling"), sum(&ranges, "keys")) {
            let is_listed = matches!(&keys, Reply::Array(keys) if keys.len() as i64 == stored);
            if is_listed && size == Reply::Integer(stored) {
                return;
            } else if ranges == probe.ask(&list).await {
                let claim = format!(
                    "the ranges of keyspace {} store {stored} keys, but it reports {}: {}",
                    probe.keyspace,
                    describe(&size),
                    describe(&keys)
                );
                return world.fail(NamedWorkload::Splits.oracle(), claim, Vec::new());
            }
        }
        runtime::sleep(RETRY_PAUSE).await;
    }
}

/// Adds up a field of all ranges.
fn sum(ranges: &Reply, name: &str) -> Option<i64> {
    let Reply::Array(ranges) = ranges else { return None };
    let field = |range: &Reply| {
        let name = Reply::bulk(name);
        let value = match range {
            Reply::Array(fields) => fields.chunks(2).find(|pair| pair[0] == name)?.get(1)?,
            Reply::Map(fields) => &fields.iter().find(|pair| pair.0 == name)?.1,
            _ => return None,
        };
        if let Reply::Integer(value) = value { Some(*value) } else { None }
    };
    ranges.iter().map(field).sum()
}
