//! Workloads that a plan enables by name.
//!
//! `Knobs` cannot get new fields without breaking its users, so these workloads are stored in its
//! list of buggify points, under the prefix `workload/`.

use super::{Knobs, Plan};
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;

const PREFIX: &str = "workload/";
/// The entry that turns off the checks of `checkers::rules`.
const WITHOUT_RULES: &str = "without-rules";
/// Memory budget in bytes that holds the keys of `Commands`, including replaced ones.
const COMMANDS_BYTES_MIN: u64 = 64 << 10;
/// Memory budget in bytes that holds the keys of `ManyKeys`, including replaced ones.
const MANY_KEYS_BYTES_MIN: u64 = 16 << 20;

/// A workload that a plan enables by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum NamedWorkload {
    /// Every data command and option, on a few keys in several shards.
    Commands,
    /// So many long keys in one hash slot that a checkpoint writes their index pages in slices.
    ManyKeys,
    /// Reads and writes in primary-replica keyspaces, which must return no stale value.
    PrimaryReplica,
    /// Reads and writes in Paxos keyspaces that are created and dropped, which must lose no key.
    PaxosKeyspaces,
    /// Conflicting writes in multi-master keyspaces, which must converge and lose no write.
    MultiMaster,
    /// gRPC and REST clients, on the main clients' objects and in the three keyspace workloads.
    TypedClients,
    /// Like `Commands`, in a Paxos keyspace with drawn settings.
    PaxosCommands,
    /// Like `Commands`, in a primary-replica keyspace with drawn settings.
    PrimaryReplicaCommands,
    /// Like `Commands`, in a multi-master keyspace with drawn settings.
    MultiMasterCommands,
    /// After healing, fills a keyspace of the mode whose commands run. Deletes must then make room.
    Capacity,
    /// The nodes have zones, hosts and weights. After healing, a balance must separate all replicas.
    Zones,
    /// The rebalancer runs with a short delay. After healing, it must handle an outage or a drain.
    Rebalancer,
    /// After healing, gossip must tell a broken link from an isolated node.
    Gossip,
    /// The shards of `default` and of the other consensus keyspaces run Raft instead of Paxos.
    Raft,
    /// The consensus keyspaces besides `default` have key ranges, which split during the run.
    Splits,
    /// The nodes keep the order of pipelined commands only for each key.
    KeyOrder,
    /// Scripts transfer amounts between keys, and some are stopped halfway.
    Scripts,
    /// Messages arrive at most once, in order, and after the commit of their transaction.
    PubSub,
    /// Clients with `CLIENT TRACKING` keep no replaced value in their caches.
    Tracking,
    /// Transactions transfer amounts across shards, and are strictly serializable.
    Bank,
    /// Jobs pass through lists and sorted sets with blocking pops, and each is delivered once.
    Queues,
    /// Scripts and settings that one node's `listen.redis` has acknowledged hold on the others.
    RedisPort,
    /// At times, the clients of the other workloads all use two or three keys, with short pauses.
    Bursts,
    /// Appends to a few keys in each mode with leaders take effect once, and in one order.
    Appends,
    /// Single tasks of the nodes stall between two steps of a protocol.
    Stalls,
    /// A paused node is computing, so its watchdog still runs.
    LongWork,
    /// Large sorted sets in primary-replica keyspaces are never stale or partial.
    CachedCollections,
    /// `Bank` in a primary-replica keyspace, where a failure may also delete accounts.
    CachedBank,
    /// The fields of hashes expire on time, for all commands at once, and for good.
    FieldTtls,
    /// A fill under a lease never overwrites an invalidation.
    Leases,
}

impl NamedWorkload {
    pub(crate) const ALL: [NamedWorkload; 30] = [
        NamedWorkload::Commands,
        NamedWorkload::ManyKeys,
        NamedWorkload::PrimaryReplica,
        NamedWorkload::PaxosKeyspaces,
        NamedWorkload::MultiMaster,
        NamedWorkload::TypedClients,
        NamedWorkload::PaxosCommands,
        NamedWorkload::PrimaryReplicaCommands,
        NamedWorkload::MultiMasterCommands,
        NamedWorkload::Capacity,
        NamedWorkload::Zones,
        NamedWorkload::Rebalancer,
        NamedWorkload::Gossip,
        NamedWorkload::Raft,
        NamedWorkload::Splits,
        NamedWorkload::KeyOrder,
        NamedWorkload::Scripts,
        NamedWorkload::PubSub,
        NamedWorkload::Tracking,
        NamedWorkload::Bank,
        NamedWorkload::Queues,
        NamedWorkload::RedisPort,
        NamedWorkload::Bursts,
        NamedWorkload::Appends,
        NamedWorkload::Stalls,
        NamedWorkload::LongWork,
        NamedWorkload::CachedCollections,
        NamedWorkload::CachedBank,
        NamedWorkload::FieldTtls,
        NamedWorkload::Leases,
    ];

    /// Returns the workload's name in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            NamedWorkload::Commands => "commands",
            NamedWorkload::ManyKeys => "many-keys",
            NamedWorkload::PrimaryReplica => "primary-replica",
            NamedWorkload::PaxosKeyspaces => "paxos-keyspaces",
            NamedWorkload::MultiMaster => "multi-master",
            NamedWorkload::TypedClients => "typed-clients",
            NamedWorkload::PaxosCommands => "paxos-commands",
            NamedWorkload::PrimaryReplicaCommands => "primary-replica-commands",
            NamedWorkload::MultiMasterCommands => "multi-master-commands",
            NamedWorkload::Capacity => "capacity",
            NamedWorkload::Zones => "zones",
            NamedWorkload::Rebalancer => "rebalancer",
            NamedWorkload::Gossip => "gossip",
            NamedWorkload::Raft => "raft",
            NamedWorkload::Splits => "splits",
            NamedWorkload::KeyOrder => "key-order",
            NamedWorkload::Scripts => "scripts",
            NamedWorkload::PubSub => "pub-sub",
            NamedWorkload::Tracking => "tracking",
            NamedWorkload::Bank => "bank",
            NamedWorkload::Queues => "queues",
            NamedWorkload::RedisPort => "redis-port",
            NamedWorkload::Bursts => "bursts",
            NamedWorkload::Appends => "appends",
            NamedWorkload::Stalls => "stalls",
            NamedWorkload::LongWork => "long-work",
            NamedWorkload::CachedCollections => "cached-collections",
            NamedWorkload::CachedBank => "cached-bank",
            NamedWorkload::Leases => "leases",
            NamedWorkload::FieldTtls => "field-ttls",
        }
    }

    /// Returns the name of its checker.
    pub(crate) fn oracle(self) -> &'static str {
        match self {
            NamedWorkload::Commands
            | NamedWorkload::ManyKeys
            | NamedWorkload::PaxosCommands
            | NamedWorkload::PrimaryReplicaCommands
            | NamedWorkload::MultiMasterCommands => "commands",
            NamedWorkload::Capacity => "capacity",
            NamedWorkload::Zones => "zones",
            NamedWorkload::Rebalancer => "rebalancer",
            NamedWorkload::Gossip => "gossip",
            NamedWorkload::Raft => "raft",
            NamedWorkload::Splits => "splits",
            NamedWorkload::KeyOrder => "pipelines",
            NamedWorkload::Scripts
            | NamedWorkload::PubSub
            | NamedWorkload::Tracking
            | NamedWorkload::Queues
            | NamedWorkload::RedisPort
            | NamedWorkload::Bursts
            | NamedWorkload::Stalls
            | NamedWorkload::Appends
            | NamedWorkload::LongWork
            | NamedWorkload::CachedCollections
            | NamedWorkload::FieldTtls
            | NamedWorkload::Leases
            | NamedWorkload::Bank => self.name(),
            NamedWorkload::CachedBank => "bank",
            NamedWorkload::PrimaryReplica => "stale-reads",
            NamedWorkload::PaxosKeyspaces => "keyspaces",
            NamedWorkload::MultiMaster => "multi-master",
            NamedWorkload::TypedClients => "versions",
        }
    }

    /// Returns the numbers of its clients in a decision log. No main client has such a number.
    pub(crate) fn clients(self) -> std::ops::Range<u32> {
        match self {
            NamedWorkload::Commands => 1_000..1_003,
            NamedWorkload::ManyKeys => 1_010..1_011,
            NamedWorkload::PrimaryReplica => 1_020..1_025,
            NamedWorkload::PaxosKeyspaces => 1_030..1_033,
            NamedWorkload::MultiMaster => 1_040..1_047,
            NamedWorkload::TypedClients => 1_050..1_054,
            NamedWorkload::PaxosCommands => 1_060..1_061,
            NamedWorkload::PrimaryReplicaCommands => 1_070..1_072,
            NamedWorkload::MultiMasterCommands => 1_080..1_082,
            NamedWorkload::Scripts => 1_090..1_093,
            NamedWorkload::PubSub => 1_100..1_104,
            NamedWorkload::Tracking => 1_110..1_116,
            NamedWorkload::Bank => 1_120..1_125,
            NamedWorkload::Queues => 1_130..1_135,
            NamedWorkload::RedisPort => 1_140..1_141,
            NamedWorkload::Appends => 1_150..1_154,
            NamedWorkload::CachedCollections => 1_160..1_165,
            NamedWorkload::CachedBank => 1_170..1_175,
            NamedWorkload::FieldTtls => 1_180..1_183,
            NamedWorkload::Leases => 1_190..1_195,
            NamedWorkload::Capacity
            | NamedWorkload::Zones
            | NamedWorkload::Rebalancer
            | NamedWorkload::Gossip
            | NamedWorkload::Raft
            | NamedWorkload::Splits
            | NamedWorkload::Bursts
            | NamedWorkload::Stalls
            | NamedWorkload::LongWork
            | NamedWorkload::KeyOrder => 0..0,
        }
    }

    /// Returns the workload of an entry in a decision log. The entry's steps are then in that
    /// workload's format.
    pub(crate) fn of(record: &DecisionRecord) -> Option<NamedWorkload> {
        NamedWorkload::ALL.into_iter().find(|workload| workload.clients().contains(&record.client))
    }

    /// Returns whether this entry of `Knobs::buggify_points` stands for a workload or a check.
    pub(crate) fn is_entry(entry: &str) -> bool {
        entry == WITHOUT_RULES
            || NamedWorkload::ALL.iter().any(|workload| workload.entry() == entry)
    }

    fn entry(self) -> String {
        format!("{PREFIX}{}", self.name())
    }
}

impl Knobs {
    /// Returns whether the workload is enabled.
    pub fn has_workload(&self, workload: NamedWorkload) -> bool {
        self.buggify_points().contains(&workload.entry())
    }

    /// Returns these knobs with the workloads enabled.
    #[must_use]
    pub fn with_workloads(mut self, workloads: &[NamedWorkload]) -> Knobs {
        workloads.iter().for_each(|workload| self.enable(workload.entry()));
        self
    }

    /// Lets a run continue past a broken internal rule, to the harm that clients see.
    #[doc(hidden)]
    pub fn ignore_rules(&mut self) {
        self.enable(WITHOUT_RULES.to_owned());
    }

    #[cfg(madsim)]
    pub(crate) fn ignores_rules(&self) -> bool {
        self.buggify_points().iter().any(|entry| entry == WITHOUT_RULES)
    }

    pub(super) fn enable(&mut self, entry: String) {
        if !self.buggify_points().contains(&entry) {
            self.buggify_points_mut().push(entry);
        }
    }
}

/// Enables the workloads in some of the plans whose memory and log can hold their keys.
pub(super) fn select(plan: &mut Plan, random: &Random) {
    let knobs = &mut plan.knobs;
    let is_drawn = |workload: NamedWorkload, count| random.child(workload.name()).below(count) == 0;
    if COMMANDS_BYTES_MIN <= knobs.memory_bytes && is_drawn(NamedWorkload::Commands, 2) {
        knobs.enable(NamedWorkload::Commands.entry());
    }
    for workload in [NamedWorkload::Scripts, NamedWorkload::PubSub, NamedWorkload::Tracking] {
        if COMMANDS_BYTES_MIN <= knobs.memory_bytes && is_drawn(workload, 3) {
            knobs.enable(workload.entry());
        }
    }
    if COMMANDS_BYTES_MIN <= knobs.memory_bytes
        && !knobs.redirect
        && is_drawn(NamedWorkload::Bank, 4)
    {
        knobs.enable(NamedWorkload::Bank.entry());
    }
    let fits_jobs = COMMANDS_BYTES_MIN <= knobs.memory_bytes && knobs.log_size_max == 0;
    if fits_jobs && !knobs.redirect && is_drawn(NamedWorkload::Queues, 4) {
        knobs.enable(NamedWorkload::Queues.entry());
    }
    if fits_jobs && !knobs.redirect && 2 < plan.node_count && is_drawn(NamedWorkload::RedisPort, 4)
    {
        knobs.enable(NamedWorkload::RedisPort.entry());
    }
    if fits_jobs && !knobs.redirect && is_drawn(NamedWorkload::FieldTtls, 6) {
        knobs.enable(NamedWorkload::FieldTtls.entry());
    }
    if is_drawn(NamedWorkload::PrimaryReplica, 6) {
        knobs.enable(NamedWorkload::PrimaryReplica.entry());
    }
    if knobs.log_size_max == 0 && is_drawn(NamedWorkload::PaxosKeyspaces, 4) {
        knobs.enable(NamedWorkload::PaxosKeyspaces.entry());
    }
    // After a lost flush, a node may use a version number for a second write.
    let loses_flushes = plan.faults.iter().any(|it| matches!(it.fault, Fault::FlushLies { .. }));
    if knobs.log_size_max == 0 && !loses_flushes && is_drawn(NamedWorkload::MultiMaster, 4) {
        knobs.enable(NamedWorkload::MultiMaster.entry());
    }
    if is_drawn(NamedWorkload::KeyOrder, 3) {
        knobs.enable(NamedWorkload::KeyOrder.entry());
    }
    if is_drawn(NamedWorkload::Splits, 2) {
        knobs.enable(NamedWorkload::Splits.entry());
    }
    if is_drawn(NamedWorkload::TypedClients, 3) {
        knobs.enable(NamedWorkload::TypedClients.entry());
    }
    if 3 < plan.node_count && knobs.log_size_max == 0 && is_drawn(NamedWorkload::Zones, 2) {
        knobs.enable(NamedWorkload::Zones.entry());
    }
    let one_in = if 3 < plan.node_count { 2 } else { 10 };
    if knobs.log_size_max == 0 && is_drawn(NamedWorkload::Rebalancer, one_in) {
        knobs.enable(NamedWorkload::Rebalancer.entry());
    }
    if 2 < plan.node_count && is_drawn(NamedWorkload::Gossip, 10) {
        knobs.enable(NamedWorkload::Gossip.entry());
    }
    let has_space = MANY_KEYS_BYTES_MIN <= knobs.memory_bytes && knobs.log_size_max == 0;
    if has_space && is_drawn(NamedWorkload::ManyKeys, 2) {
        knobs.enable(NamedWorkload::ManyKeys.entry());
        // Otherwise a run ends before its first checkpoint.
        knobs.enable("engine/short-replay".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Scenario, Trigger, plan};
    use super::*;
    use crate::environment::buggify;
    use crate::scenarios::file::ScenarioFile;

    #[test]
    fn some_seeds_have_each_workload_but_none_with_flushdb() {
        let all: Vec<Knobs> = (0..1_000).map(|seed| plan(seed, Scenario::Swarm).knobs).collect();
        for workload in NamedWorkload::ALL {
            let with: Vec<_> = all.iter().filter(|knobs| knobs.has_workload(workload)).collect();
            assert!((30..900).contains(&with.len()), "{workload:?}: {}", with.len());
            assert!(with.iter().all(|knobs| !knobs.flushes || workload == NamedWorkload::Raft));
            let mut entries = with.iter().flat_map(|knobs| knobs.buggify_points());
            let points = buggify::names();
            assert!(entries.all(|it| points.contains(it)
                || NamedWorkload::is_entry(it)
                || Trigger::is_entry(it)));
        }
    }

    #[test]
    fn a_scenario_file_enables_workloads_by_name() {
        let head = "{ about: A test., nodes: 1, lasts: 1s, clients: 1, think: 1ms, objects: [text]";
        let parse = |rest| ScenarioFile::parse("test", &format!("{head}, {rest} }}"));
        let knobs = parse("workloads: [many-keys]").unwrap().plan(1).unwrap().knobs;
        assert_eq!(
            Vec::from_iter(NamedWorkload::ALL.into_iter().filter(|it| knobs.has_workload(*it))),
            [NamedWorkload::ManyKeys]
        );
        assert!(parse("workloads: [other]").unwrap_err().contains("many-keys"));
        let with_flushes = parse("workloads: [commands], knobs: { flushes: true }");
        assert!(with_flushes.unwrap_err().contains("flushes"));
    }
}
