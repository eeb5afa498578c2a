//! The `capacity` workload: fills a keyspace of the healed cluster until writes are refused. Deletes
//! must then work and make room. It fills the log if that has a limit, and otherwise the memory.
//! In a cache, no key without a TTL may be missing then, although others were evicted.

use std::time::Duration;

use evenkeel_core::placement::catalog::DEFAULT_TTL_MS_MAX;
use evenkeel_engine::store::{Eviction, EvictionPolicy};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::draw_settings;
use super::probe::{self, Probe};
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};

const WORKLOAD: NamedWorkload = NamedWorkload::Capacity;
const KEYSPACE: u8 = 9;
const TIME_MAX: Duration = Duration::from_secs(600);
/// A keyspace counts as full after this many refusals in a row, with a pause for compaction after each.
const REFUSAL_COUNT: u32 = 4;
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);
/// No limit in a simulation allows this many batches.
const BATCH_COUNT_MAX: usize = 2_000;
/// The keys without a TTL take a third of a cache's budget, and those with one twice the budget.
const SPARED_COUNT: usize = 7;
const EVICTABLE_COUNT: usize = 44;

struct Filler<'a> {
    probe: Probe<'a>,
    keys_per_batch: usize,
    key_padding: String,
    value: String,
}

pub(crate) async fn check(simulation: &World) {
    let has = |workload| simulation.plan.knobs.has_workload(workload);
    let mode = Replication::ALL.iter().map(|it| it.1).find(|mode| has(mode.commands()));
    let Some(mode) = mode.filter(|_| has(WORKLOAD)) else { return };
    let fail =
        |claim| world().fail_keyspace(WORKLOAD.oracle(), claim, (KEYSPACE, None), Vec::new());
    let work = move || async move { fill_and_free(&world(), mode).await.map_err(fail).is_ok() };
    if !probe::run_within(simulation, TIME_MAX, work).await {
        fail(format!("a keyspace is not filled and emptied within {TIME_MAX:?}"));
    }
}

async fn fill_and_free(world: &World, mode: Replication) -> Result<(), String> {
    let mut random = Random::new(world.plan.seed, WORKLOAD.name());
    let mut settings =
        draw_settings(world, mode, &mut random).with("SHARDS", 1).with("DEFAULT-TTL-MS", 0);
    let policy = draw_policy(world);
    let (keys_per_batch, key_size, value_size) = match mode {
        Replication::PrimaryReplica => {
            settings = settings.with("EVICTION", policy.name()).with("MEMORY-MAX", 64 << 10);
            (1, 0, 3_000)
        }
        // A node that is reconfigured may have started without the limit.
        _ if world.plan.knobs.log_size_max != 0 && world.plan.knobs.reconfigured => return Ok(()),
        _ if world.plan.knobs.log_size_max != 0 => (1, 0, 30_000),
        // Other keys than these would be spilled to disk without end.
        Replication::Paxos => {
            settings = settings.and("ORDERED", "yes");
            (8, 4_000, 1)
        }
        Replication::MultiMaster => {
            settings = settings.with("DEFAULT-TTL-MS", DEFAULT_TTL_MS_MAX);
            (8, 4_000, 1)
        }
    };
    let create = format!("EVENKEEL KEYSPACE {}", settings.create("filled", KEYSPACE));
    // A retry is rejected if an earlier attempt has created the keyspace.
    Probe::new(world, 0).ask_unless(&create, |kind| kind == ErrorKind::Rejected).await;
    let mut filler = Filler {
        probe: Probe::new(world, KEYSPACE),
        keys_per_batch,
        key_padding: "_".repeat(key_size),
        value: (0..value_size).map(|_| char::from(b'0' + random.below(64) as u8)).collect(),
    };
    if mode == Replication::PrimaryReplica && policy.spares_keys() {
        filler.check_spared_keys().await?;
    }
    let count = filler.fill().await?;
    world.note(&format!(
        "keyspace {KEYSPACE} is full after {count} writes: {}",
        filler.probe.last_error
    ));
    if random.coin() && keys_per_batch == 1 {
        filler.ask("FLUSHDB", |_| false).await?;
    } else {
        for batch in 0..count * 3 / 4 {
            filler.ask(&filler.command("DEL", batch), |_| false).await?;
        }
    }
    for batch in count..count + count.div_ceil(8) {
        filler.ask(&filler.command("MSET", batch), |_| false).await?;
    }
    Ok(())
}

/// Returns a policy under which a cache fills up.
fn draw_policy(world: &World) -> EvictionPolicy {
    let mut policies = vec![Eviction::None.into(); 3];
    policies.extend(EvictionPolicy::all().filter(|policy| policy.spares_keys()));
    *Random::new(world.plan.seed, "filled policy").pick(&policies)
}

impl Filler<'_> {
    /// Writes several budgets of keys with a TTL after a few without one.
    async fn check_spared_keys(&mut self) -> Result<(), String> {
        for batch in 0..SPARED_COUNT {
            self.ask(&self.command("MSET", batch), |_| false).await?;
        }
        for number in 0..EVICTABLE_COUNT {
            self.ask(&format!("SET page:{number} {} EX 3600", self.value), |_| false).await?;
        }
        for batch in 0..SPARED_COUNT {
            if self.ask(&self.command("EXISTS", batch), |_| false).await? != Reply::Integer(1) {
                return Err(format!("keyspace {KEYSPACE} has evicted a key without a TTL"));
            }
        }
        Ok(())
    }

    /// Returns the number of batches that were sent until the keyspace was full.
    async fn fill(&mut self) -> Result<usize, String> {
        // If only some replicas or keys of a write find no room, its outcome is unknown.
        let is_refusal = |kind: ErrorKind| {
            kind.is_out_of_capacity() || matches!(kind, ErrorKind::Timeout | ErrorKind::Incomplete)
        };
        let mut count = 0;
        let mut refusal_count = 0;
        while refusal_count < REFUSAL_COUNT {
            if BATCH_COUNT_MAX < count {
                return Err(format!(
                    "keyspace {KEYSPACE} has accepted {count} writes despite its limits"
                ));
            } else if self.ask(&self.command("MSET", count), is_refusal).await?.is_error() {
                refusal_count += 1;
                runtime::sleep(REFUSAL_PAUSE).await;
            } else {
                (count, refusal_count) = (count + 1, 0);
            }
        }
        Ok(count)
    }

    fn command(&self, verb: &str, batch: usize) -> String {
        let mut command = verb.to_owned();
        for index in 0..self.keys_per_batch {
            command += &format!(" {{{batch}}}{index}{}", self.key_padding);
            command.extend([" ", &self.value].into_iter().filter(|_| verb == "MSET"));
        }
        command
    }

    async fn ask(
        &mut self,
        command: &str,
        is_expected: fn(ErrorKind) -> bool,
    ) -> Result<Reply, String> {
        let reply =
            runtime::timeout(SERVE_TIMEOUT, self.probe.ask_unless(command, is_expected)).await;
        let error = &self.probe.last_error;
        reply.map_err(|_| {
            format!("`{command:.12}` in keyspace {KEYSPACE} fails for {SERVE_TIMEOUT:?}: {error}")
        })
    }
}
