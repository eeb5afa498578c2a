//! The keyspace settings and the typed calls that the workloads draw. Tests compare them with the
//! product's definitions, so that a new one cannot be left out.

use evenkeel_core::placement::catalog::DEFAULT_TTL_MS_MAX;
use evenkeel_engine::store::Eviction;

use crate::random::Random;
use crate::scenarios::plan::Replication;

/// Each call of the typed API, with the steps that make it. Any pipeline becomes a `Batch`, and
/// the gRPC client sends every second read of `default` as a `Txn`.
pub(crate) const TYPED_CALLS: &[(&str, &[&str])] = &[
    ("Get", &["GET", "GET", "GET", "GET", "GET"]),
    ("Put", &["SET", "SET", "PSETEX"]),
    ("Delete", &["DEL"]),
    ("CompareAndSet", &["SETNX", "SETXX"]),
    ("Batch", &[]),
    ("Scan", &["SCAN"]),
    ("Txn", &[]),
];

/// The options of `EVENKEEL KEYSPACE CREATE`, with their values.
pub(crate) struct Settings(Vec<(&'static str, String)>);

impl Settings {
    /// Draws every setting of a mode. With `may_lose_disk`, a durable shard has at least two replicas.
    pub(crate) fn draw(
        mode: Replication,
        node_count: usize,
        may_lose_disk: bool,
        random: &mut Random,
    ) -> Settings {
        let (name, _) =
            Replication::ALL.iter().find(|it| it.1 == mode).expect("all modes are listed");
        let (replicas, own): (&[usize], &[(&str, &[&str])]) = match mode {
            Replication::Paxos => (&[3, 3, 5], &[]),
            Replication::PrimaryReplica => (&[1, 2, 3], &[("ACKS", &["sync", "async"])]),
            Replication::MultiMaster => (
                if may_lose_disk { &[2, 3, 3] } else { &[1, 2, 3, 3, 5] },
                &[("CONFLICTS", &["siblings", "lww"]), ("CONSISTENCY", &["one", "quorum", "all"])],
            ),
        };
        // The checkers of durable keyspaces would take a key that expires by default for a lost one.
        let ttl_ms = if mode == Replication::PrimaryReplica { 200 } else { DEFAULT_TTL_MS_MAX };
        let mut settings = vec![
            ("REPLICATION", name.to_string()),
            ("REPLICAS", node_count.min(*random.pick(replicas)).to_string()),
            ("SHARDS", random.pick(&[1, 2, 3, 8]).to_string()),
            ("PARTITIONER", random.pick(&["slots", "ring"]).to_string()),
            ("MEMORY-MAX", random.pick(&[64 << 10, 1 << 20, 4 << 20]).to_string()),
            ("EVICTION", random.pick(Eviction::ALL).name().to_owned()),
            ("DEFAULT-TTL-MS", random.pick(&[0, ttl_ms]).to_string()),
        ];
        settings
            .extend(own.iter().map(|(option, values)| (*option, random.pick(values).to_string())));
        Settings(settings)
    }

    /// Adds TTL jitter and the ordered index, and lets `alter` change the eviction policy.
    pub(crate) fn with_newest(mut self, mode: Replication, random: &mut Random) -> Settings {
        // Only in a cache do the checkers accept that a key expires early.
        let is_cache = mode == Replication::PrimaryReplica;
        let jitter = if is_cache { *random.pick(&[0, 50]) } else { 0 };
        self.0.insert(1, ("TTL-JITTER-PERCENT", jitter.to_string()));
        if mode == Replication::Paxos && random.below(3) == 0 {
            self.0.insert(1, ("ORDERED", "yes".to_owned()));
        }
        self
    }

    /// Returns the arguments that give `default` the eviction policy, after `with_newest`.
    pub(crate) fn alter_default(&self) -> Option<String> {
        let policy = self.words(|option| option == "EVICTION");
        self.has_newest().then(|| format!("ALTER default RESET yes {policy}"))
    }

    /// Replaces the partitioner by key ranges.
    pub(crate) fn with_ranges(mut self, split_size: u64, split_at: &str) -> Settings {
        self.0.retain(|(option, _)| *option != "SHARDS");
        self.0.extend([("SPLIT-SIZE", split_size.to_string()), ("SPLIT-AT", split_at.to_owned())]);
        self.with("PARTITIONER", "range")
    }

    /// Fixes a setting on which a checker depends, if the mode has it.
    pub(crate) fn with(mut self, option: &str, value: impl ToString) -> Settings {
        self.0.iter_mut().filter(|it| it.0 == option).for_each(|it| it.1 = value.to_string());
        self
    }

    /// Adds a setting that `draw` leaves out.
    #[cfg(madsim)]
    pub(crate) fn and(mut self, option: &'static str, value: &str) -> Settings {
        self.0.insert(1, (option, value.to_owned()));
        self
    }

    /// Returns the arguments of `EVENKEEL KEYSPACE` that create the keyspace.
    pub(crate) fn create(&self, name: &str, number: u8) -> String {
        format!("CREATE {name} NUMBER {number} {}", self.words(|_| true))
    }

    /// Returns the arguments that give a keyspace those of the settings that can change.
    pub(crate) fn alter(&self, name: &str) -> String {
        let is_mutable = |option: &str| {
            !["SHARDS", "PARTITIONER", "ORDERED", "CONFLICTS", "SPLIT-AT"].contains(&option)
                && (option != "EVICTION" || self.has_newest())
        };
        format!("ALTER {name} {}", self.words(is_mutable))
    }

    fn has_newest(&self) -> bool {
        self.0.iter().any(|(option, _)| *option == "TTL-JITTER-PERCENT")
    }

    fn words(&self, is_given: impl Fn(&str) -> bool) -> String {
        let given = self.0.iter().filter(|(option, _)| is_given(option));
        Vec::from_iter(given.map(|(option, value)| format!("{option} {value}"))).join(" ")
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_core::placement::catalog::KeyspaceOptions;

    use super::*;

    fn draw(mode: Replication) -> Settings {
        Settings::draw(mode, 3, false, &mut Random::new(1, "settings"))
    }

    #[test]
    fn every_keyspace_option_is_drawn() {
        let drawn: String = Replication::ALL.iter().map(|it| draw(it.1).create("a", 3)).collect();
        let mut drawn = drawn + &draw(Replication::Paxos).with_ranges(0, "k").create("a", 3);
        for seed in 0..20 {
            let settings = draw(Replication::Paxos)
                .with_newest(Replication::Paxos, &mut Random::new(seed, "newest"));
            drawn += &(settings.create("a", 3) + &settings.alter_default().unwrap());
        }
        // The other workloads' checkers would take an evicted key for a lost one.
        let eviction = include_str!("keyspaces/eviction.rs");
        drawn.extend(eviction.lines().filter(|line| line.contains(" WHEN-FULL evict ")));
        // Leaders move only in the runs that have the rebalancer.
        let rebalancer = include_str!("keyspaces/rebalancer.rs");
        drawn.extend(rebalancer.lines().filter(|line| line.contains(" LEADERS home")));
        let fields = format!("{:#?}", KeyspaceOptions::default());
        let fields =
            Vec::from_iter(fields.lines().filter_map(|it| Some(it.trim().split_once(':')?.0)));
        assert!(fields.contains(&"replicas"));
        for field in fields {
            let option = field.trim_start_matches("is_").replace("resets", "reset");
            let option = option.replace("_bytes", "").replace('_', "-").to_uppercase();
            assert!(drawn.contains(&format!(" {option} ")), "no workload draws `{field}`");
        }
    }

    #[test]
    fn a_change_has_only_the_mutable_settings_of_its_mode() {
        let change = draw(Replication::Paxos).with("REPLICAS", 7).with("ACKS", "sync").alter("a");
        assert!(
            change.contains("REPLICAS 7") && !change.contains("ACKS") && !change.contains("SHARDS")
        );
    }

    #[test]
    fn every_typed_call_is_drawn() {
        let service = include_str!("../../../proto/grpc/evenkeel/v1/kv.proto");
        // The calls on leases only wrap the commands, which have a workload of their own.
        let service = service.split("service Leases").next().unwrap();
        let calls =
            service.lines().filter_map(|it| it.trim().strip_prefix("rpc ")?.split('(').next());
        assert_eq!(Vec::from_iter(calls), Vec::from_iter(TYPED_CALLS.iter().map(|it| it.0)));
    }
}
