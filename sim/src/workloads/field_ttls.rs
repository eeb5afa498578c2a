//! The `field-ttls` workload: each client adds fields to its own hash, most with short TTLs, and checks which remain.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evenkeel_runtime::simulated::now_ns;
use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, CACHE};
use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const TTL_MS_MAX: u64 = 3000;
/// Bounds the difference between two clocks without faults.
const SKEW_MS: u64 = 500;
/// With this, a hash has chunks.
const PADDING_SIZE: usize = 150;

pub(crate) struct Client {
    keyspace: u8,
    key: String,
    /// When each acknowledged field may expire, in simulated milliseconds.
    expiries: BTreeMap<u64, Range<u64>>,
    /// Those of them that a read has not found.
    gone: BTreeSet<u64>,
    sent_count: u64,
    read_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::FieldTtls;
    const THINK_US: u64 = 60_000;

    fn new(world: &World, index: u32) -> Client {
        let uses_cache = index == 0 && world.plan.knobs.has_workload(NamedWorkload::PrimaryReplica);
        Client {
            keyspace: if uses_cache { CACHE } else { keyspaces::durable(world) },
            key: format!("{PREFIX}account{}:fields", 3 + index),
            expiries: BTreeMap::new(),
            gone: BTreeSet::new(),
            sent_count: 0,
            read_count: 0,
        }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        match random.below(30) {
            0 => ("keep", TTL_MS_MAX),
            1..12 => ("add", random.between(1, TTL_MS_MAX)),
            12..20 => ("count", 0),
            _ => ("read", 0),
        }
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, ttl_ms): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, self.keyspace).await?;
        let (key, start_ms) = (self.key.clone(), now_ms());
        let names = match verb {
            "read" => session.ask(&format!("HKEYS {key}"), 1).await?,
            "count" => {
                let Reply::Array(mut replies) =
                    session.ask(&format!("MULTI\nHLEN {key}\nHKEYS {key}\nEXEC"), 4).await?
                else {
                    return None;
                };
                if let [Reply::Integer(len), Reply::Array(names)] = &replies[..]
                    && *len != names.len() as i64
                {
                    Self::fail(world, format!("{key} has {len} fields, but lists {}", names.len()));
                }
                replies.pop()?
            }
            _ => return self.add(world, session, ttl_ms, verb == "keep").await,
        };
        let Reply::Array(names) = names else { return None };
        self.check(world, &names, start_ms);
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.read_count
    }
}

impl Client {
    async fn add(
        &mut self,
        world: &World,
        session: &mut PushSession,
        ttl_ms: u64,
        persists: bool,
    ) -> Option<()> {
        self.sent_count += 1;
        let (key, field, start_ms) = (&self.key, name(self.sent_count), now_ms());
        let mut lines = format!("HSET {key} {field} 1\nHPEXPIRE {key} {ttl_ms} FIELDS 1 {field}");
        lines.extend(persists.then(|| format!("\nHPERSIST {key} FIELDS 1 {field}")));
        session.ask_as("multi", &lines).await?.into_result().ok()?;
        let expiry = if persists {
            u64::MAX..u64::MAX
        } else if has_clock_faults(world) {
            0..u64::MAX
        } else {
            (start_ms + ttl_ms).saturating_sub(SKEW_MS)..now_ms() + ttl_ms + SKEW_MS
        };
        self.expiries.insert(self.sent_count, expiry);
        Some(())
    }

    fn check(&mut self, world: &World, names: &[Reply], start_ms: u64) {
        self.read_count += 1;
        let is_durable = self.keyspace != CACHE;
        let found = BTreeSet::from_iter(names.iter().filter_map(|it| match it {
            Reply::Bulk(name) => {
                str::from_utf8(name).ok()?.trim_end_matches('.').parse::<u64>().ok()
            }
            _ => None,
        }));
        for (field, expiry) in &self.expiries {
            let claim = match found.contains(field) {
                true if expiry.end < start_ms => "has outlived its TTL",
                true if is_durable && expiry.end != u64::MAX && self.gone.contains(field) => {
                    "has returned"
                }
                false if self.gone.insert(*field) && is_durable && now_ms() < expiry.start => {
                    "is lost"
                }
                _ => continue,
            };
            Self::fail(world, format!("field {field} of {} {claim}", self.key));
        }
    }
}

fn has_clock_faults(world: &World) -> bool {
    world.plan.clocks.iter().any(|(offset_ms, _)| SKEW_MS / 4 < offset_ms.unsigned_abs())
        || world.plan.faults.iter().any(|it| {
            matches!(
                it.fault,
                Fault::ClockJump { .. } | Fault::ClockFreeze { .. } | Fault::ClockDrift { .. }
            )
        })
}

fn name(field: u64) -> String {
    format!("{field:.<PADDING_SIZE$}")
}

fn now_ms() -> u64 {
    now_ns() / 1_000_000
}
