//! The `multi-master` workload: one keyspace that keeps siblings, and one in which the last write
//! wins. A key's number says how it is used and checked.
//!
//! | Keys | Commands | Levels | Checked for |
//! | --- | --- | --- | --- |
//! | `VERSIONED` | `VGET`, `VSET`, `VDEL` | all three | causality, convergence |
//! | `REGISTERS` | `GET`, `SET`, `DEL` | `quorum`, `all` | stale reads, convergence |
//! | `EVENTUAL` | `GET`, `SET`, `DEL` | all three | convergence |
//!
//! A step in the decision log is a keyspace number, a level, a key and commands that run one after
//! another, such as `3 one 7 VGET VSET`. A write uses the client's latest context for its key.

use std::ops::Range;

use crate::checkers::causality::CausalityChecker;
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Plan};
use crate::simulation::World;

pub(super) mod client;
pub(crate) mod convergence;

const WORKLOAD: NamedWorkload = NamedWorkload::MultiMaster;
const SIBLINGS: u8 = 3;
const LWW: u8 = 4;
/// Each keyspace's number and its `CONFLICTS` setting, which is also its name.
const KEYSPACES: [(u8, &str); 2] = [(SIBLINGS, "siblings"), (LWW, "lww")];

const VERSIONED: Range<u32> = 0..128;
const REGISTERS: Range<u32> = 128..132;
const EVENTUAL: Range<u32> = 132..148;
/// Half of the steps on versioned keys use the first few, so that writes conflict. The others are
/// used so rarely that only hints and anti-entropy repair them.
const HOT_KEY_COUNT: u64 = 4;
/// This many clients use only `one`, so they keep writing on the minority side of a partition.
const LEVEL_ONE_CLIENT_COUNT: u32 = 2;

/// The state that the clients share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    checker: CausalityChecker,
    acknowledged_count: u64,
    /// Number of reads that returned more than one sibling.
    conflict_count: u64,
    /// Why the replicas had not converged at the latest comparison.
    divergence: String,
}

/// Returns a keyspace that no running node knows yet.
pub(super) fn missing_keyspace(world: &World) -> Option<(u8, &'static str)> {
    let nodes = || world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    KEYSPACES.into_iter().find(|(number, _)| !nodes().any(|node| node.has_keyspace(*number)))
}

/// Returns the arguments of an `EVENKEEL KEYSPACE` command.
pub(super) fn draw_change(world: &World, random: &mut Random) -> String {
    // With one replica, a lost disk would also lose writes that were acknowledged at quorum.
    let choices: &[usize] = if may_lose_data(&world.plan) { &[2, 3, 3] } else { &[1, 2, 3, 3, 5] };
    let replicas = world.hosts.len().min(*random.pick(choices));
    if let Some((number, name)) = missing_keyspace(world) {
        return format!(
            "CREATE {name} REPLICATION multi-master NUMBER {number} CONFLICTS {name} REPLICAS {} \
             SHARDS {} MEMORY-MAX {}",
            world.hosts.len().min(3),
            random.between(1, 3),
            4 << 20,
        );
    }
    let (_, name) = random.pick(&KEYSPACES);
    match random.below(3) {
        0 => format!("ALTER {name} REPLICAS {replicas}"),
        _ => format!("SHOW {name}"),
    }
}

/// Returns a step for the client with this number.
pub(super) fn draw_step(client: u32, random: &mut Random) -> String {
    let is_level_one = client <= WORKLOAD.clients().start + LEVEL_ONE_CLIENT_COUNT;
    let level = match random.below(20) {
        _ if is_level_one => "one",
        0 => "all",
        1..4 => "one",
        _ => "quorum",
    };
    if random.below(4) != 0 {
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
    let keys = if level == "one" || random.below(4) == 0 { EVENTUAL } else { REGISTERS };
    let key = keys.start + random.below(keys.len() as u64) as u32;
    let (keyspace, _) = random.pick(&KEYSPACES);
    let command = random.pick(&["GET", "GET", "GET", "SET", "SET", "DEL"]);
    format!("{keyspace} {level} {key} {command}")
}

/// Returns whether a node may lose its copy, and with it the writes that only it had.
fn may_lose_data(plan: &Plan) -> bool {
    plan.faults.iter().any(|planned| {
        matches!(
            planned.fault,
            Fault::Wipe { .. }
                | Fault::Readmit { .. }
                | Fault::Rot { .. }
                | Fault::DiskLies { .. }
                | Fault::DiskErrors { .. }
                | Fault::FlushLies { .. }
                | Fault::Series { .. }
        )
    })
}
