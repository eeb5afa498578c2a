//! The `multi-master` workload: one keyspace that keeps siblings, and one in which the last write
//! wins. A key's number says how it is used and checked.
//!
//! | Keys | Commands | Levels | Checked for |
//! | --- | --- | --- | --- |
//! | `VERSIONED` | `VGET`, `VSET`, `VDEL` | all three | causality, convergence |
//! | `REGISTERS` | `GET`, `SET`, `DEL` | `quorum`, `all` | stale reads, convergence |
//! | `EVENTUAL` | `GET`, `SET`, `DEL` | all three | the last writer, convergence |
//! | `TIMED` | also `PSETEX`, `PEXPIRE`, `PERSIST`, `GETEX` | `quorum`, `all` | stale reads, TTLs, convergence |
//!
//! A step in the decision log is a keyspace number, a level, a key and commands that run one after
//! another, such as `3 one 7 VGET VSET`. A write uses the client's latest context for its key.
//! A TTL follows its command, as in `PEXPIRE:300`.

use std::ops::Range;

use super::draw_all_settings;
use crate::checkers::causality::CausalityChecker;
use crate::checkers::last_writer::LastWriterChecker;
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Plan, Replication};
use crate::simulation::World;

pub(super) mod client;
pub(crate) mod convergence;
mod plain;

const WORKLOAD: NamedWorkload = NamedWorkload::MultiMaster;
const SIBLINGS: u8 = 3;
const LWW: u8 = 4;
/// Each keyspace's number and its `CONFLICTS` setting, which is also its name.
const KEYSPACES: [(u8, &str); 2] = [(SIBLINGS, "siblings"), (LWW, "lww")];

const VERSIONED: Range<u32> = 0..128;
const REGISTERS: Range<u32> = 128..132;
const EVENTUAL: Range<u32> = 132..196;
const TIMED: Range<u32> = 196..244;
/// The TTLs in milliseconds. The last outlasts a run.
const TTLS_MS: [u64; 6] = [30, 300, 3_000, 3_000, 3_000, 600_000];
/// Half of the steps on versioned keys use the first few, so that writes conflict. The others are
/// used so rarely that only hints and anti-entropy repair them.
const HOT_KEY_COUNT: u64 = 4;
/// This many clients use only `one`, so they keep writing on the minority side of a partition.
const LEVEL_ONE_CLIENT_COUNT: u32 = 2;

/// The state that the clients share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    checker: CausalityChecker,
    last_writer: LastWriterChecker,
    acknowledged_count: u64,
    /// Number of reads that returned more than one sibling.
    conflict_count: u64,
    /// Why the replicas had not converged at the latest comparison.
    divergence: convergence::Divergence,
}

/// Returns a keyspace that no running node knows yet.
pub(super) fn missing_keyspace(world: &World) -> Option<(u8, &'static str)> {
    let nodes = || world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    KEYSPACES.into_iter().find(|(number, _)| !nodes().any(|node| node.has_keyspace(*number)))
}

/// Returns the arguments of an `EVENKEEL KEYSPACE` command.
pub(super) fn draw_change(world: &World, random: &mut Random) -> String {
    let settings = draw_all_settings(world, Replication::MultiMaster, random);
    if let Some((number, name)) = missing_keyspace(world) {
        let replicas = world.plan.server_count().min(3);
        return settings.with("CONFLICTS", name).with("REPLICAS", replicas).create(name, number);
    }
    let (_, name) = random.pick(&KEYSPACES);
    match random.below(3) {
        0 => settings.alter(name),
        _ => format!("SHOW {name}"),
    }
}

/// Returns a step for the client with this number.
pub(super) fn draw_step(client: u32, is_typed: bool, random: &mut Random) -> String {
    let is_level_one = client <= WORKLOAD.clients().start + LEVEL_ONE_CLIENT_COUNT;
    let level = match random.below(20) {
        _ if is_level_one => "one",
        0 => "all",
        1..4 => "one",
        _ => "quorum",
    };
    if client == WORKLOAD.clients().start + LEVEL_ONE_CLIENT_COUNT + 1 && random.coin() {
        return draw_renewals(random);
    } else if random.coin() {
        let count = if random.coin() { HOT_KEY_COUNT } else { VERSIONED.len() as u64 };
        let commands = match random.below(20) {
            0..7 => "VGET",
            7..13 => "VGET VSET",
            13..17 => "VGET VDEL",
            17..19 => "VSET",
            _ => "VDEL",
        };
        return format!("{SIBLINGS} {level} {} {commands}", random.below(count));
    }
    if level != "one" && !is_typed && random.below(1_000) == 0 {
        return format!("{LWW} {level} {} FLUSHDB", REGISTERS.start);
    }
    let keys = match random.below(8) {
        0..2 if level != "one" => REGISTERS,
        2..5 if level != "one" => TIMED.start..TIMED.start + 1,
        5..7 if level != "one" => TIMED,
        _ => EVENTUAL,
    };
    let key = keys.start + random.below(keys.len() as u64) as u32;
    let (keyspace, _) = random.pick(&KEYSPACES);
    let commands: &[&str] = match (TIMED.contains(&key), is_typed) {
        (false, false) => &["GET", "GET", "GET", "SET", "SET", "DEL"],
        (false, true) => &["GET", "GET", "SCAN", "SET", "SET", "DEL"],
        (true, false) => &[
            "GET",
            "PSETEX:",
            "PSETEX: GET",
            "PSETEX: GET",
            "DEL GET",
            "PEXPIRE:",
            "PEXPIRE: GET",
            "GETEX:",
            "PERSIST",
        ],
        (true, true) => &["GET", "SCAN", "PSETEX: GET", "PSETEX: GET", "DEL GET"],
    };
    let command = random.pick(commands).replace(':', &format!(":{}", random.pick(&TTLS_MS)));
    format!("{keyspace} {level} {key} {command}")
}

/// Returns a step that keeps a key alive, as the requests of a login do.
fn draw_renewals(random: &mut Random) -> String {
    let (key, count) = if random.coin() { (0, 6) } else { (random.below(TIMED.len() as u64), 1) };
    let renewals = format!(" GETEX:{}", TTLS_MS[TTLS_MS.len() - 1]).repeat(count);
    format!("{} quorum {}{renewals}", random.pick(&KEYSPACES).0, TIMED.start + key as u32)
}

/// Returns whether a node may lose its copy, and with it the writes that only it had.
pub(super) fn may_lose_data(plan: &Plan) -> bool {
    plan.faults.iter().any(|planned| {
        matches!(
            planned.fault,
            Fault::Wipe { .. }
                | Fault::Readmit { .. }
                | Fault::Rot { .. }
                | Fault::BadReads { .. }
                | Fault::DiskErrors { .. }
                | Fault::LostFlush { .. }
                | Fault::Script { .. }
        )
    })
}

/// Returns whether a replica may run out of space, and then purges without waiting for all others.
pub(super) fn may_be_full(plan: &Plan) -> bool {
    plan.knobs.log_size_max != 0
        || plan.faults.iter().any(|it| matches!(it.fault, Fault::DiskFull { .. }))
}
