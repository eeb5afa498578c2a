//! Planted bugs in command evaluation and in the gateway. Like those in `bugs`, they exist only
//! with the feature `planted-bugs`, and the simulator must find each of them.

use evenkeel_core::bug_set;

/// A planted bug. Each description starts with the module that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum CommandBug {
    /// `command`: `SET` ignores the option `KEEPTTL`.
    KeepTtlIgnored = 1,
    /// `command`: `RENAME` and `COPY` do not give the target the source's expiry time.
    RenameDropsTtl = 1 << 1,
    /// `command`: `MGET` across shards returns the values grouped by shard.
    MgetInShardOrder = 1 << 2,
    /// `state_machine`: a watched key that is absent again counts as unchanged.
    WatchMissesDeletedKey = 1 << 3,
    /// The gateway: keys stay watched after `DISCARD`.
    DiscardKeepsWatches = 1 << 4,
}

impl CommandBug {
    /// All bugs, with their names on the command line.
    pub const ALL: &[(CommandBug, &str)] = &[
        (CommandBug::KeepTtlIgnored, "command/keepttl-ignored"),
        (CommandBug::RenameDropsTtl, "command/rename-drops-ttl"),
        (CommandBug::MgetInShardOrder, "command/mget-in-shard-order"),
        (CommandBug::WatchMissesDeletedKey, "command/watch-misses-deleted-key"),
        (CommandBug::DiscardKeepsWatches, "command/discard-keeps-watches"),
    ];
}

bug_set!(CommandBug);
