//! The keyspace of a workload of the command model, and what its replication mode may lose.

use evenkeel_model::history::{History, Tolerance};
use evenkeel_wire::error::ErrorKind;

use super::client::clock_error_ms;
use crate::checkers::history::Outcome;
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::World;
use crate::workloads::clients::Session;
use crate::workloads::keyspaces::{draw_settings, losses, splits, words};
use crate::workloads::requests;

/// The budgets of a primary-replica keyspace that keeps all keys, and of one that evicts them.
const AMPLE_BYTES: u64 = 64 << 20;
const CROWDED_BYTES: u64 = 80 << 10;

#[derive(Debug, Clone, Copy)]
pub(super) struct Keyspace {
    pub(super) mode: Replication,
    pub(super) number: u8,
}

impl Keyspace {
    pub(super) fn of(world: &World, workload: NamedWorkload) -> Keyspace {
        use NamedWorkload::{
            Appends, CachedBank, CachedCollections, DurableLeases, Eviction, Expiries, FieldTtls,
            Leases, MergingTypes, MultiMaster, MultiMasterCommands, PaxosCommands, PrimaryReplica,
            PrimaryReplicaCommands, Splits, UntouchedKeys,
        };
        let has = |all: &[NamedWorkload]| all.iter().any(|it| world.plan.knobs.has_workload(*it));
        let (mode, number) = match workload {
            MultiMasterCommands => (Replication::MultiMaster, 5),
            UntouchedKeys if has(&[MultiMaster, MultiMasterCommands, MergingTypes]) => {
                (Replication::MultiMaster, 5)
            }
            PaxosCommands => (Replication::Paxos, 6),
            PrimaryReplicaCommands | CachedCollections => {
                (Replication::PrimaryReplica, losses::MODEL)
            }
            Appends | Expiries | FieldTtls | UntouchedKeys
                if has(&[PrimaryReplica, CachedBank, Leases]) && !has(&[DurableLeases]) =>
            {
                (Replication::PrimaryReplica, losses::MODEL)
            }
            UntouchedKeys if has(&[PrimaryReplicaCommands]) => {
                (Replication::PrimaryReplica, losses::MODEL)
            }
            UntouchedKeys if has(&[Eviction, Splits]) => (Replication::Paxos, 6),
            _ => (Replication::Paxos, 0),
        };
        Keyspace { mode, number }
    }

    pub(super) fn name(self) -> String {
        format!("model-{}", self.number)
    }

    pub(super) fn has_log(self) -> bool {
        self.mode == Replication::Paxos
    }

    pub(super) fn has_ranges(self, world: &World) -> bool {
        self.has_log() && self.number != 0 && splits::is_enabled(world)
    }

    fn evicts(self, world: &World) -> bool {
        match self.mode {
            Replication::PrimaryReplica => Random::new(world.plan.seed, "evicts").below(4) == 0,
            Replication::Paxos => {
                self.number != 0 && world.plan.knobs.has_workload(NamedWorkload::Eviction)
            }
            Replication::MultiMaster => false,
        }
    }

    /// Selects the keyspace. If the node does not know it, requests its creation and ends the session.
    pub(super) async fn select(self, world: &World, mut session: Session) -> Option<Session> {
        let name = self.name();
        let number = self.number;
        let select = [words(&format!("SELECT {number}")), words("CONSISTENCY quorum")];
        let count = 1 + usize::from(self.mode == Replication::MultiMaster);
        if number == 0 || !session.exchange(&select[..count]).await.ok()?[0].is_error() {
            return Some(session);
        }
        let mut settings =
            draw_settings(world, self.mode, &mut Random::new(world.plan.seed, &name));
        if self.has_ranges(world) {
            settings = settings.with_ranges(0, super::PREFIX);
        }
        if self.mode == Replication::PrimaryReplica {
            settings = settings
                .with("MEMORY-MAX", if self.evicts(world) { CROWDED_BYTES } else { AMPLE_BYTES });
        } else if self.evicts(world) {
            settings = settings.and("WHEN-FULL", "evict");
        }
        // The model has neither default TTLs nor stale reads.
        let create = settings.with("DEFAULT-TTL-MS", 0).with("ACKS", "sync").create(&name, number);
        let _retried = session.exchange(&[words(&format!("EVENKEEL KEYSPACE {create}"))]).await;
        None
    }

    /// Returns what the keyspace may have done to a group of keys in this run.
    pub(super) fn tolerance(self, world: &World, history: &History) -> Tolerance {
        let is_cache = self.mode == Replication::PrimaryReplica;
        let lost_ns =
            history.keys().filter_map(|key| losses::first_loss_ns(world, key, history.begun_ns()));
        // Without a log, each node decides by its own clock whether a key has expired.
        let expiry_is_final = match self.has_log() {
            true => !world.commands.borrow().has_unlogged_expiry,
            false => clock_error_ms(&world.plan) == 0,
        };
        let knobs = &world.plan.knobs;
        let separates_shards = self.mode == Replication::MultiMaster || !knobs.promises_one_redis();
        Tolerance {
            separates_shards,
            loses_keys_since: if self.evicts(world) {
                Some(0)
            } else {
                lost_ns.filter(|_| is_cache).min()
            },
            missed_keys_return: is_cache && self.evicts(world) || !expiry_is_final,
            loses_updates: self.mode == Replication::MultiMaster,
            loses_watches: is_cache || self.evicts(world) || self.has_ranges(world),
            // Only with small steps is a removal of these few members large enough.
            purges_sorted_sets: self.has_log() && world.plan.knobs.has_point("node/key-by-key"),
            orders_by_key: is_cache && separates_shards
                || knobs.has_workload(NamedWorkload::KeyOrder),
            separates_tags: self.has_ranges(world) || self.mode == Replication::MultiMaster,
        }
    }

    /// Returns the outcome of an error that the model does not predict, if clients must expect it.
    pub(super) fn failure(self, error: &str) -> Option<Outcome> {
        let is_refusal = match (self.mode, ErrorKind::of(error)) {
            (Replication::MultiMaster | Replication::PrimaryReplica, ErrorKind::Incomplete) => {
                return Some(Outcome::Unknown(error.to_owned()));
            }
            (Replication::MultiMaster, ErrorKind::Rejected | ErrorKind::FailedPrecondition) => {
                error.contains("multi-master keyspace")
            }
            (Replication::MultiMaster, ErrorKind::NoReplicas) | (_, ErrorKind::OutOfMemory) => true,
            _ => false,
        };
        if is_refusal {
            Some(Outcome::Refused(error.to_owned()))
        } else {
            requests::failure(error).ok()
        }
    }
}
