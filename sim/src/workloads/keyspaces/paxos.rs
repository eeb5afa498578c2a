//! The keyspaces of the `paxos-keyspaces` workload, and their check after healing.
//!
//! The consensus invariants apply to their groups as they do to those of `default`. In addition, a
//! read must return neither a replaced value nor a miss for a key that exists.

use std::ops::Range;

use super::client::Client;
use super::probe::{self, Probe};
use super::{draw_all_settings, splits};
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};

const WORKLOAD: NamedWorkload = NamedWorkload::PaxosKeyspaces;
const NUMBERS: Range<u8> = 10..100;
/// Number of keyspaces that are meant to exist at one time.
const LIVE_COUNT_MAX: usize = 2;
pub(super) const KEY_COUNT: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct Keyspaces {
    /// Number of keyspaces whose creation was requested.
    created_count: u8,
    /// Those of them that have not been dropped. A command may have failed, so some may not exist.
    live: Vec<u8>,
}

pub(super) fn is_paxos(keyspace: u8) -> bool {
    NUMBERS.contains(&keyspace)
}

impl Keyspaces {
    /// Returns a keyspace number and the number of keys to use in it.
    pub(super) fn draw_keyspace(&self, random: &mut Random) -> (u8, u64) {
        let number = if self.live.is_empty() { NUMBERS.start } else { *random.pick(&self.live) };
        (number, KEY_COUNT)
    }

    /// Returns the arguments of an `EVENKEEL KEYSPACE` command.
    pub(super) fn draw_change(&mut self, world: &World, random: &mut Random) -> String {
        let next = NUMBERS.start + self.created_count;
        let mut settings = draw_all_settings(world, Replication::Paxos, random);
        if splits::is_enabled(world) {
            settings = settings.with_ranges(*random.pick(&[0, 1_024]), &splits::draw_key(random));
        }
        if self.live.len() < LIVE_COUNT_MAX && is_paxos(next) {
            self.created_count += 1;
            self.live.push(next);
            return settings.create(&format!("durable-{next}"), next);
        }
        let index = random.below(self.live.len() as u64) as usize;
        if splits::is_enabled(world) && random.below(6) != 0 {
            return format!("SPLIT durable-{} {}", self.live[index], splits::draw_key(random));
        }
        match random.below(3) != 0 && is_paxos(next) {
            true => format!("DROP durable-{}", self.live.remove(index)),
            false
                if index == 1
                    && let Some(change) = settings.alter_default() =>
            {
                change
            }
            false => settings.alter(&format!("durable-{}", self.live[index])),
        }
    }
}

/// Reads every key of every Paxos keyspace that exists. Call after the cluster has converged.
pub(crate) async fn check(world: &World) {
    let Some(node) = world.hosts[0].node.borrow().upgrade() else { return };
    let numbers: Vec<u8> = NUMBERS.filter(|number| node.has_keyspace(*number)).collect();
    drop(node);
    if !numbers.is_empty() && !probe::run(world, move || read_all(numbers.clone())).await {
        let claim = format!(
            "the healed cluster does not serve the Paxos keyspaces in {}'s map within \
             {SERVE_TIMEOUT:?}",
            host_name(0)
        );
        world.fail("service", claim, Vec::new());
    }
}

async fn read_all(numbers: Vec<u8>) -> bool {
    let world = &*world();
    let mut client = Client::new(WORKLOAD);
    for number in numbers {
        let mut probe = Probe::new(world, number);
        if splits::is_enabled(world) {
            splits::check(world, &mut probe).await;
        }
        for key in 0..KEY_COUNT {
            client.read_with(world, &mut probe, key as u32).await;
        }
    }
    true
}
