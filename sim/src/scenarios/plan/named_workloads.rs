//! Workloads that a plan enables by name.
//!
//! `Knobs` cannot get new fields without breaking its users, so these workloads are stored in its
//! list of buggify points, under the prefix `workload/`.

use std::ops::Range;

use super::{Knobs, Plan};
use crate::environment::fault::Fault;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;

const PREFIX: &str = "workload/";
/// The entry that turns off the checks of `checkers::rules`.
const WITHOUT_RULES: &str = "without-rules";
/// The numbers of the further clients of `Setting::ClientsTimes` are this far from the usual ones.
const CLIENT_NUMBER_STEP: u32 = 1_000;
/// Memory budget in bytes that holds the keys of `Commands`, including replaced ones.
const COMMANDS_BYTES_MIN: u64 = 64 << 10;
/// Memory budget in bytes that holds the keys of `ManyKeys`, including replaced ones.
const MANY_KEYS_BYTES_MIN: u64 = 16 << 20;

/// A workload that a plan enables by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum NamedWorkload {
    /// Every data command and option, from several clients on a few keys, checked against the model.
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
    /// `Commands` with scripts, some of which are stopped before they return.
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
    /// `Commands` with appends to strings and a list.
    Appends,
    /// Single tasks of the nodes stall between two steps of a protocol.
    Stalls,
    /// A paused node is computing, so its watchdog still runs.
    LongWork,
    /// `Commands` with large sorted sets in a primary-replica keyspace.
    CachedCollections,
    /// `Bank` in a primary-replica keyspace, which loses the accounts of a shard with its last copy.
    CachedBank,
    /// `Commands` with hashes whose fields expire during the run.
    FieldTtls,
    /// A fill under a lease never overwrites an invalidation.
    Leases,
    /// `Commands` with pipelines of small and large strings. The knob `pipelines` enables it too.
    Pipelines,
    /// `Commands` with counters that are read repeatedly. The knob `counters` enables it too.
    Counters,
    /// `Commands` with keys that are set again just after they expire. The knob `renewals` enables it too.
    Renewals,
    /// `Commands` with keys of every type and lifetime, many of which are read only in the check phase.
    UntouchedKeys,
    /// `Commands` with keys whose TTLs are set, extended and removed. The knob `timed_keys` enables it too.
    Expiries,
    /// `Commands` with keys that are listed while others write them. The knob `ranges` enables it too.
    Listings,
    /// The faults harm one node at a time. No key is lost, and clients of the other nodes get no errors.
    OneFailure,
    /// A keyspace with `when_full: evict` takes more than its logs hold. The victim's log is the smallest.
    Eviction,
    /// `Leases` uses `default` instead of a primary-replica keyspace.
    DurableLeases,
    /// After healing, all nodes stop and return in drawn orders, and the caches must keep their keys.
    WarmRestart,
    /// Counters and collections in a multi-master keyspace, whose concurrent changes must merge.
    MergingTypes,
    /// Transactions flush, refill and list keyspaces with one shard. `Commands` then also sends those of Valkey 9.
    Refills,
    /// Hashes are dumped and restored in parts, and sparse bitmaps are changed and copied.
    Transfers,
    /// Writes with long replies, which `OneFailure` expects to be answered in time through each healthy node.
    Swaps,
    /// Pipelined reads across shards, listings and blocking pops race with the writes to their keys.
    Orderings,
    /// A subscriber gets the keyspace notification of each acknowledged write, or is disconnected.
    Notifications,
    /// Commands over several keys or all keys see and change the shards of a keyspace at one instant.
    Instants,
    /// Pipelines and backups see the writes of one connection in the order of sending, whatever their keys.
    Sequences,
    /// Expired keys stay expired, `WAIT` is right, and the writes of a closed connection keep their order.
    Guarantees,
    /// The caches get other numbers of shards during the run.
    Resharding,
}

/// Each workload in the order of the variants, with its name and the numbers of its clients in a decision
/// log. No main client has such a number.
const TABLE: [(NamedWorkload, &str, Range<u32>); 50] = [
    (NamedWorkload::Commands, "commands", 1_000..1_004),
    (NamedWorkload::ManyKeys, "many-keys", 1_010..1_011),
    (NamedWorkload::PrimaryReplica, "primary-replica", 1_020..1_025),
    (NamedWorkload::PaxosKeyspaces, "paxos-keyspaces", 1_030..1_033),
    (NamedWorkload::MultiMaster, "multi-master", 1_040..1_047),
    (NamedWorkload::TypedClients, "typed-clients", 1_050..1_054),
    (NamedWorkload::PaxosCommands, "paxos-commands", 1_060..1_064),
    (NamedWorkload::PrimaryReplicaCommands, "primary-replica-commands", 1_070..1_074),
    (NamedWorkload::MultiMasterCommands, "multi-master-commands", 1_080..1_082),
    (NamedWorkload::Capacity, "capacity", 0..0),
    (NamedWorkload::Zones, "zones", 0..0),
    (NamedWorkload::Rebalancer, "rebalancer", 0..0),
    (NamedWorkload::Gossip, "gossip", 0..0),
    (NamedWorkload::Raft, "raft", 0..0),
    (NamedWorkload::Splits, "splits", 0..0),
    (NamedWorkload::KeyOrder, "key-order", 0..0),
    (NamedWorkload::Scripts, "scripts", 1_090..1_093),
    (NamedWorkload::PubSub, "pub-sub", 1_100..1_104),
    (NamedWorkload::Tracking, "tracking", 1_110..1_116),
    (NamedWorkload::Bank, "bank", 1_120..1_125),
    (NamedWorkload::Queues, "queues", 1_130..1_135),
    (NamedWorkload::RedisPort, "redis-port", 1_140..1_141),
    (NamedWorkload::Bursts, "bursts", 0..0),
    (NamedWorkload::Appends, "appends", 1_150..1_154),
    (NamedWorkload::Stalls, "stalls", 0..0),
    (NamedWorkload::LongWork, "long-work", 0..0),
    (NamedWorkload::CachedCollections, "cached-collections", 1_160..1_165),
    (NamedWorkload::CachedBank, "cached-bank", 1_170..1_175),
    (NamedWorkload::FieldTtls, "field-ttls", 1_180..1_183),
    (NamedWorkload::Leases, "leases", 1_190..1_195),
    (NamedWorkload::Pipelines, "pipelines", 1_200..1_205),
    (NamedWorkload::Counters, "counters", 1_210..1_218),
    (NamedWorkload::Renewals, "renewals", 1_220..1_224),
    (NamedWorkload::UntouchedKeys, "untouched-keys", 1_230..1_231),
    (NamedWorkload::Expiries, "expiries", 1_240..1_246),
    (NamedWorkload::Listings, "listings", 1_250..1_256),
    (NamedWorkload::OneFailure, "one-failure", 0..0),
    (NamedWorkload::Eviction, "eviction", 1_260..1_264),
    (NamedWorkload::DurableLeases, "durable-leases", 0..0),
    (NamedWorkload::WarmRestart, "warm-restart", 0..0),
    (NamedWorkload::MergingTypes, "merging-types", 1_270..1_275),
    (NamedWorkload::Refills, "refills", 1_280..1_284),
    (NamedWorkload::Transfers, "transfers", 1_290..1_294),
    (NamedWorkload::Swaps, "swaps", 1_300..1_306),
    (NamedWorkload::Orderings, "orderings", 1_310..1_321),
    (NamedWorkload::Notifications, "notifications", 1_330..1_334),
    (NamedWorkload::Instants, "instants", 1_340..1_345),
    (NamedWorkload::Sequences, "sequences", 1_350..1_353),
    (NamedWorkload::Guarantees, "guarantees", 1_360..1_366),
    (NamedWorkload::Resharding, "resharding", 0..0),
];

impl NamedWorkload {
    pub(crate) fn all() -> impl Iterator<Item = NamedWorkload> {
        TABLE.into_iter().map(|(workload, ..)| workload)
    }

    /// Returns the workload's name in scenario files.
    pub(crate) fn name(self) -> &'static str {
        TABLE[self as usize].1
    }

    /// Returns the name of its checker.
    pub(crate) fn oracle(self) -> &'static str {
        use NamedWorkload::*;
        match self {
            Commands
            | ManyKeys
            | PaxosCommands
            | PrimaryReplicaCommands
            | MultiMasterCommands
            | Scripts
            | Appends
            | CachedCollections
            | FieldTtls
            | Pipelines
            | Counters
            | Renewals
            | Expiries
            | Listings
            | UntouchedKeys => "commands",
            CachedBank => "bank",
            PrimaryReplica => "stale-reads",
            PaxosKeyspaces => "keyspaces",
            MultiMaster => "multi-master",
            TypedClients => "versions",
            _ => self.name(),
        }
    }

    pub(crate) fn clients(self) -> Range<u32> {
        TABLE[self as usize].2.clone()
    }

    /// Returns the numbers of all its clients in a run.
    #[cfg(madsim)]
    pub(crate) fn clients_in(self, knobs: &Knobs) -> impl Iterator<Item = u32> + use<> {
        let shifted = move |time| self.clients().map(move |it| it + time * CLIENT_NUMBER_STEP);
        (0..self.clients_times(knobs)).flat_map(shifted)
    }

    /// Returns `Setting::ClientsTimes`, or 1 if the workload needs its usual number of clients.
    #[cfg(madsim)]
    pub(crate) fn clients_times(self, knobs: &Knobs) -> u32 {
        use NamedWorkload::*;
        let is_fixed = [
            Eviction,
            Guarantees,
            ManyKeys,
            Orderings,
            PubSub,
            RedisPort,
            Sequences,
            Swaps,
            Tracking,
            TypedClients,
            UntouchedKeys,
        ]
        .contains(&self);
        knobs.setting(super::Setting::ClientsTimes).filter(|_| !is_fixed).unwrap_or(1) as u32
    }

    /// Returns the number of the usual client whose role this one has.
    pub(crate) fn usual_client(number: u32) -> u32 {
        number.min(CLIENT_NUMBER_STEP + number % CLIENT_NUMBER_STEP)
    }

    /// Returns the workload of an entry in a decision log. The entry's steps are then in that
    /// workload's format.
    pub(crate) fn of(record: &DecisionRecord) -> Option<NamedWorkload> {
        NamedWorkload::of_client(record.client)
    }

    pub(crate) fn of_client(number: u32) -> Option<NamedWorkload> {
        let client = NamedWorkload::usual_client(number);
        NamedWorkload::all().find(|workload| workload.clients().contains(&client))
    }

    /// Returns whether this entry of `Knobs::buggify` stands for a workload or a check.
    pub(super) fn is_entry(entry: &str) -> bool {
        entry == WITHOUT_RULES || NamedWorkload::all().any(|workload| workload.entry() == entry)
    }

    fn entry(self) -> String {
        format!("{PREFIX}{}", self.name())
    }
}

impl Knobs {
    /// Returns whether the workload is enabled.
    pub(crate) fn has_workload(&self, workload: NamedWorkload) -> bool {
        let is_named = |entry: &String| entry.strip_prefix(PREFIX) == Some(workload.name());
        match workload {
            NamedWorkload::Pipelines if self.pipelines => true,
            NamedWorkload::Counters if self.counters => true,
            NamedWorkload::Renewals if self.renewals => true,
            NamedWorkload::Expiries if self.timed_keys != 0 => true,
            NamedWorkload::Listings if self.ranges => true,
            _ => self.buggify.iter().any(is_named),
        }
    }

    /// Returns these knobs with the workloads enabled.
    #[must_use]
    pub(crate) fn with_workloads(mut self, workloads: &[NamedWorkload]) -> Knobs {
        workloads.iter().for_each(|workload| self.enable(workload.entry()));
        self
    }

    /// Lets a run continue past a broken internal rule, to the harm that clients see.
    pub fn ignore_rules(&mut self) {
        self.enable(WITHOUT_RULES.to_owned());
    }

    #[cfg(madsim)]
    pub(crate) fn ignores_rules(&self) -> bool {
        self.buggify.iter().any(|entry| entry == WITHOUT_RULES)
    }

    pub(super) fn enable(&mut self, entry: String) {
        if !self.buggify.contains(&entry) {
            self.buggify.push(entry);
        }
    }
}

/// Enables the workloads in some of the plans whose memory and log can hold their keys.
pub(super) fn select(plan: &mut Plan, random: &Random) {
    let knobs = &mut plan.knobs;
    let is_drawn = |workload: NamedWorkload, count| random.child(workload.name()).below(count) == 0;
    if COMMANDS_BYTES_MIN <= knobs.memory_bytes {
        knobs.enable(NamedWorkload::UntouchedKeys.entry());
    }
    if COMMANDS_BYTES_MIN <= knobs.memory_bytes && is_drawn(NamedWorkload::Commands, 2) {
        knobs.enable(NamedWorkload::Commands.entry());
    }
    for workload in [NamedWorkload::PubSub, NamedWorkload::Tracking, NamedWorkload::Notifications] {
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
    if is_drawn(NamedWorkload::PrimaryReplica, 6) {
        knobs.enable(NamedWorkload::PrimaryReplica.entry());
    }
    if knobs.log_size_max == 0 && is_drawn(NamedWorkload::PaxosKeyspaces, 4) {
        knobs.enable(NamedWorkload::PaxosKeyspaces.entry());
    }
    // After a lost flush, a node may use a version number for a second write.
    let loses_flushes = plan.faults.iter().any(|it| matches!(it.fault, Fault::LostFlush { .. }));
    if knobs.log_size_max == 0 && !loses_flushes && is_drawn(NamedWorkload::MultiMaster, 4) {
        knobs.enable(NamedWorkload::MultiMaster.entry());
    }
    if is_drawn(NamedWorkload::KeyOrder, 3) {
        knobs.enable(NamedWorkload::KeyOrder.entry());
    }
    if is_drawn(NamedWorkload::Splits, 2) {
        knobs.enable(NamedWorkload::Splits.entry());
    }
    if knobs.has_workload(NamedWorkload::PrimaryReplica) && is_drawn(NamedWorkload::Resharding, 2) {
        knobs.enable(NamedWorkload::Resharding.entry());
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
    if plan.node_count <= 5 && knobs.log_size_max == 0 && is_drawn(NamedWorkload::WarmRestart, 10) {
        knobs.enable(NamedWorkload::WarmRestart.entry());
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
    use super::super::{Scenario, is_plan_entry, plan, small};
    use super::*;
    use crate::environment::buggify;
    use crate::scenarios::file::ScenarioFile;

    #[test]
    fn some_seeds_have_each_workload_but_none_with_flushdb() {
        let plans = (0..300).map(|seed| plan(seed, Scenario::Swarm));
        let plans = plans.chain((0..900).map(|seed| small::plan(seed, None)));
        let all = Vec::from_iter(plans.map(|plan| plan.knobs));
        for (index, workload) in NamedWorkload::all().enumerate() {
            assert_eq!(workload as usize, index, "the table is in the order of the variants");
            let with: Vec<_> = all.iter().filter(|knobs| knobs.has_workload(workload)).collect();
            let is_theme = workload.oracle() == "commands" && with.is_empty(); // `Commands` has it.
            assert!(is_theme || 3 <= with.len(), "{workload:?}: {}", with.len());
            assert!(with.iter().all(|knobs| !knobs.flushes || workload.clients().is_empty()));
            let mut entries = with.iter().flat_map(|knobs| &knobs.buggify);
            let points = buggify::names();
            assert!(entries.all(|it| points.iter().any(|point| it.starts_with(point))
                || is_plan_entry(it)));
        }
    }

    #[test]
    fn a_scenario_file_enables_workloads_by_name() {
        let head = "{ about: A test., nodes: 1, lasts: 1s, clients: 1, think: 1ms, objects: [text]";
        let parse = |rest| ScenarioFile::parse("test", &format!("{head}, {rest} }}"));
        let knobs = parse("workloads: [many-keys]").unwrap().plan(1).unwrap().knobs;
        assert_eq!(
            Vec::from_iter(NamedWorkload::all().filter(|it| knobs.has_workload(*it))),
            [NamedWorkload::ManyKeys]
        );
        assert!(parse("workloads: [other]").unwrap_err().contains("many-keys"));
        let with_flushes = parse("workloads: [commands], knobs: { flushes: true }");
        assert!(with_flushes.unwrap_err().contains("flushes"));
    }
}
