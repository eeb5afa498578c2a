//! The planted bugs of all crates, by name.

use evenkeel_core::bugs::{self as core_bugs, Bug as CoreBug};
use evenkeel_core::primary_replica::bugs::{self as replication_bugs, Bug as ReplicationBug};
use evenkeel_core::raft::bugs::{self as raft_bugs, RaftBug};
use evenkeel_engine::bugs::{self as engine_bugs, Bug as EngineBug};
use evenkeel_node::bugs::{self as node_bugs, Bug as NodeBug};
use evenkeel_node::collection_bugs::{self, CollectionBug};
use evenkeel_node::command_bugs::{self, CommandBug};
use evenkeel_node::membership_bugs::{self, MembershipBug};
use evenkeel_node::multi_master_bugs::{self, MultiMasterBug};
use evenkeel_node::pipeline_bugs::{self, PipelineBug};
use evenkeel_node::pubsub_bugs::{self, PubSubBug};
use evenkeel_node::range_bugs::{self, RangeBug};
use evenkeel_node::script_bugs::{self, ScriptBug};
use evenkeel_node::transaction_bugs::{self, TransactionBug};
use evenkeel_runtime::simulated::bugs::{self as runtime_bugs, Bug as RuntimeBug};

/// Bugs that need a particular fault, each with a scenario that injects it. `cargo sim bugs` uses
/// that scenario for every other seed.
const PREFERRED_SCENARIOS: &[(&str, &str)] = &[
    ("core/earlier-term-counted", "raft-elections"),
    ("core/former-voters-grant-leases", "lease-voters-changed"),
    ("core/gap-unnoticed", "lost-batches"),
    ("core/handover-clears-copy", "crash-after-handover"),
    ("core/hung-leader-beats-on", "hung-disk"),
    ("core/old-primary-answers", "primary-partitioned"),
    ("core/out-of-sync-replica-promoted", "primary-partitioned"),
    ("core/pre-vote-deadlock", "constrained-election"),
    ("core/read-before-own-commit", "deposed"),
    ("core/snapshot-drops-newer", "half-a-state"),
    ("core/stale-accepted-counted", "old-vouch"),
    ("core/transfer-keeps-lease", "deaf-hand-over"),
    ("core/two-votes-in-a-term", "raft-elections"),
    ("engine/budget-leak", "large-values"),
    ("engine/changed-key-shelved", "shelves"),
    ("engine/flush-error-ignored", "disk-slow"),
    ("engine/full-for-good", "full-disks"),
    ("engine/misdirected-write-accepted", "writes-astray"),
    ("engine/room-not-granted", "long-keys"),
    ("engine/stale-name-unshelved", "shelves-flushed"),
    ("engine/victim-freed-early", "killed-again"),
    ("engine/wrong-tail-decision", "rot"),
    ("node/aborted-transaction-commits", "bank-stalls"),
    ("node/ahead-clock-wins", "multi-master-clock-skew"),
    ("node/another-version-given", "stale-witness"),
    ("node/applied-holds-segments", "killed-in-a-small-log"),
    ("node/arrivals-crowd", "crowded-return"),
    ("node/arrivals-interleave", "sent-twice"),
    ("node/backup-ignores-transactions", "bank"),
    ("node/backup-not-pinned", "stale-backup"),
    ("node/cached-read-overtakes", "cache-on-disk"),
    ("node/caught-up-taken-for-new", "replica-tallies"),
    ("node/cold-value-treated-as-absent", "scripts"),
    ("node/conditions-ignored", "late-copies"),
    ("node/damaged-entry-nacked", "damaged-witness"),
    ("node/dead-after-direct-probe", "gossip"),
    ("node/decision-forgotten-early", "bank-stalls"),
    ("node/delay-not-restarted", "self-healing"),
    ("node/disconnected-client-pops", "queues-disconnects"),
    ("node/dot-reused", "multi-master-long-absence"),
    ("node/drain-forgotten", "self-healing"),
    ("node/duplicate-delivered", "pub-sub"),
    ("node/end-not-kept", "expiry-on-a-hung-disk"),
    ("node/evaluated-too-early", "impatient-pipelines"),
    ("node/expired-key-served", "short-lives"),
    ("node/filling-range-skipped", "splits"),
    ("node/first-answer-counts", "asked-twice"),
    ("node/frozen-key-written", "splits"),
    ("node/gains-unseen", "compaction-behind"),
    ("node/gap-keeps-caches", "tracking-gaps"),
    ("node/generation-not-renewed", "gossip"),
    ("node/ghost-chain-applied", "ghost-chain"),
    ("node/gone-client-awaited", "lonely-start"),
    ("node/hint-counts-toward-quorum", "multi-master-split-brain"),
    ("node/key-order-by-default", "connection-order"),
    ("node/late-taken-for-new", "late-tallies"),
    ("node/leader-despite-holes", "damaged-witness"),
    ("node/lease-by-wall-clock", "set-back-and-cut-off"),
    ("node/locked-key-read", "bank"),
    ("node/long-pop-not-saved", "queues"),
    ("node/lost-actor-not-retired", "multi-master-lost-disk"),
    ("node/lost-promise-broken", "damaged-promise"),
    ("node/mend-not-kept", "rot"),
    ("node/merkle-leaf-missed", "multi-master-long-absence"),
    ("node/moves-crowd-out-puts", "compaction-ahead"),
    ("node/name-resolved-once", "stale-names"),
    ("node/new-layout-only", "multi-master-moves"),
    ("node/no-op-overtakes", "transacted-tallies"),
    ("node/no-write-back", "multi-master-split-brain"),
    ("node/old-map-adopted", "new-addresses"),
    ("node/oldest-sibling-wins", "multi-master-split-brain"),
    ("node/own-time-unheard", "twitching-clock"),
    ("node/prepare-not-validated", "bank"),
    ("node/read-overtakes-logged-write", "key-order"),
    ("node/read-unsays-read", "tallies"),
    ("node/removed-lives-on", "readmit"),
    ("node/renewal-rewrites-value", "multi-master-split-brain"),
    ("node/renewed-key-purged", "multi-master-lost-disk"),
    ("node/repeated-under-new-number", "asked-twice"),
    ("node/repeated-write-applied", "slow-quorum"),
    ("node/replayed-in-vain", "crowded-and-cold"),
    ("node/replica-half-installed", "read-while-replaced"),
    ("node/rest-of-slot-skipped", "flushes"),
    ("node/rewritten-key-spared", "flushes"),
    ("node/room-not-awaited", "compaction-behind"),
    ("node/scattered-read-not-isolated", "bank"),
    ("node/shelved-not-scanned", "shelves-flushed"),
    ("node/shelved-taken-for-absent", "shelves"),
    ("node/silence-keeps-caches", "tracking-silence"),
    ("node/snapshot-across-checkpoint", "split-snapshot"),
    ("node/stalled-lease-served", "stalled-leader"),
    ("node/stalled-read-answered", "stalled-leader"),
    ("node/state-is-never-enough", "written-meanwhile"),
    ("node/state-never-sent", "written-meanwhile"),
    ("node/stopped-script-writes", "scripts"),
    ("node/strangers-folder-opened", "swapped-disks"),
    ("node/stream-id-from-clock", "queues"),
    ("node/sweeper-keeps-first-owner", "queues"),
    ("node/tail-kept-for-ever", "read-while-replaced"),
    ("node/time-stands-still", "clocks-set-right"),
    ("node/tombstone-purged-early", "multi-master-long-absence"),
    ("node/tombstone-refused-when-full", "multi-master-full-log"),
    ("node/truncated-suffix-returns", "raft-truncation"),
    ("node/unapplied-not-reserved", "hung-followers"),
    ("node/unsure-place-counts", "renewals"),
    ("node/victim-not-asked-again", "backlog"),
    ("node/write-overtakes", "pipelines"),
    ("runtime/sleep-not-counted", "closed-lid"),
];

/// Returns the scenario that is most likely to expose this bug, if one is listed.
pub fn home(name: &str) -> Option<&'static str> {
    if command_bug(name).is_some() {
        return Some("commands");
    }
    PREFERRED_SCENARIOS.iter().find(|(bug, _)| *bug == name).map(|(_, scenario)| *scenario)
}

/// Returns the names, as `crate/name`, of all bugs that a cluster simulation can expose.
pub fn names() -> Vec<String> {
    let core = CoreBug::ALL.iter().filter(|bug| bug.shows_in_a_cluster());
    let core = core.map(|bug| format!("core/{}", bug.name()));
    let engine = EngineBug::ALL.iter().filter(|bug| bug.shows_in_a_cluster());
    let engine = engine.map(|bug| format!("engine/{}", bug.name()));
    let node = NodeBug::ALL.iter().map(|bug| format!("node/{}", bug.name()));
    let runtime = RuntimeBug::ALL.iter().map(|bug| format!("runtime/{}", bug.name()));
    let command = CommandBug::ALL.iter().map(|(_, name)| (*name).to_owned());
    let replication = ReplicationBug::ALL.iter().map(|bug| format!("core/{}", bug.name()));
    let node = node.chain(RaftBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(PipelineBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(ScriptBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(CollectionBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(TransactionBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(PubSubBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(RangeBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(MembershipBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    let node = node.chain(MultiMasterBug::ALL.iter().map(|(_, name)| (*name).to_owned()));
    core.chain(replication).chain(engine).chain(node).chain(runtime).chain(command).collect()
}

fn command_bug(name: &str) -> Option<CommandBug> {
    CommandBug::ALL.iter().find(|(_, known)| *known == name).map(|(bug, _)| *bug)
}

/// Enables the named bug in this process. Returns false if the name is unknown.
pub fn plant(name: &str) -> bool {
    let core = CoreBug::ALL.iter().find(|bug| name == format!("core/{}", bug.name()));
    let engine = EngineBug::ALL.iter().find(|bug| name == format!("engine/{}", bug.name()));
    let node = NodeBug::ALL.iter().find(|bug| name == format!("node/{}", bug.name()));
    let runtime = RuntimeBug::ALL.iter().find(|bug| name == format!("runtime/{}", bug.name()));
    core_bugs::plant(core.copied());
    engine_bugs::plant(engine.copied());
    node_bugs::plant(node.copied());
    runtime_bugs::plant(runtime.copied());
    let command = command_bug(name);
    command_bugs::plant(command);
    let replication = ReplicationBug::ALL.iter().find(|bug| name == format!("core/{}", bug.name()));
    replication_bugs::plant(replication.copied());
    let multi_master = MultiMasterBug::ALL.iter().find(|(_, known)| *known == name);
    multi_master_bugs::plant(multi_master.map(|(bug, _)| *bug));
    let membership = MembershipBug::ALL.iter().find(|(_, known)| *known == name);
    membership_bugs::plant(membership.map(|(bug, _)| *bug));
    let raft = RaftBug::ALL.iter().find(|(_, known)| *known == name);
    raft_bugs::plant(raft.map(|(bug, _)| *bug));
    let range = RangeBug::ALL.iter().find(|(_, known)| *known == name);
    range_bugs::plant(range.map(|(bug, _)| *bug));
    let pipeline = PipelineBug::ALL.iter().find(|(_, known)| *known == name);
    pipeline_bugs::plant(pipeline.map(|(bug, _)| *bug));
    let script = ScriptBug::ALL.iter().find(|(_, known)| *known == name);
    script_bugs::plant(script.map(|(bug, _)| *bug));
    let collection = CollectionBug::ALL.iter().find(|(_, known)| *known == name);
    collection_bugs::plant(collection.map(|(bug, _)| *bug));
    let transaction = TransactionBug::ALL.iter().find(|(_, known)| *known == name);
    transaction_bugs::plant(transaction.map(|(bug, _)| *bug));
    let pubsub = PubSubBug::ALL.iter().find(|(_, known)| *known == name);
    pubsub_bugs::plant(pubsub.map(|(bug, _)| *bug));
    core.is_some()
        || pubsub.is_some()
        || script.is_some()
        || transaction.is_some()
        || collection.is_some()
        || pipeline.is_some()
        || range.is_some()
        || raft.is_some()
        || membership.is_some()
        || multi_master.is_some()
        || replication.is_some()
        || engine.is_some()
        || node.is_some()
        || runtime.is_some()
        || command.is_some()
}

/// Returns the bugs whose code sites this process has reached. No other bug could have changed the
/// run.
pub fn passed() -> Vec<String> {
    let core = CoreBug::ALL.iter().filter(|bug| core_bugs::was_passed(**bug));
    let engine = EngineBug::ALL.iter().filter(|bug| engine_bugs::was_passed(**bug));
    let node = NodeBug::ALL.iter().filter(|bug| node_bugs::was_passed(**bug));
    let core = core.map(|bug| format!("core/{}", bug.name()));
    let engine = engine.map(|bug| format!("engine/{}", bug.name()));
    let node = node.map(|bug| format!("node/{}", bug.name()));
    let runtime = RuntimeBug::ALL.iter().filter(|bug| runtime_bugs::was_passed(**bug));
    let runtime = runtime.map(|bug| format!("runtime/{}", bug.name()));
    let command = CommandBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let command = command.map(|(_, name)| (*name).to_owned());
    let replication = ReplicationBug::ALL.iter().filter(|bug| replication_bugs::was_passed(**bug));
    let replication = replication.map(|bug| format!("core/{}", bug.name()));
    let multi_master = MultiMasterBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let membership = MembershipBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let raft = RaftBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(raft.map(|(_, name)| (*name).to_owned()));
    let pipeline = PipelineBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(pipeline.map(|(_, name)| (*name).to_owned()));
    let script = ScriptBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(script.map(|(_, name)| (*name).to_owned()));
    let collection = CollectionBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(collection.map(|(_, name)| (*name).to_owned()));
    let transaction = TransactionBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(transaction.map(|(_, name)| (*name).to_owned()));
    let pubsub = PubSubBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(pubsub.map(|(_, name)| (*name).to_owned()));
    let range = RangeBug::ALL.iter().filter(|(bug, _)| bug.was_reached());
    let node = node.chain(range.map(|(_, name)| (*name).to_owned()));
    let node = node.chain(membership.map(|(_, name)| (*name).to_owned()));
    let node = node.chain(multi_master.map(|(_, name)| (*name).to_owned()));
    core.chain(replication).chain(engine).chain(node).chain(runtime).chain(command).collect()
}
