//! Parsed subcommands of `CLIENT`, `CONFIG`, `CLUSTER` and the other container commands.

use crate::arguments::{List, Pairs};

/// `CLIENT`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ClientCommand<'a> {
    /// `ID`.
    Id,
    /// `INFO`: describes this connection.
    Info,
    /// `LIST`: describes all connections.
    List,
    /// `GETNAME`.
    GetName,
    /// `SETNAME`.
    SetName {
        /// The name: printable ASCII without spaces. An empty name clears the current one.
        name: &'a [u8],
    },
    /// `SETINFO LIB-NAME|LIB-VER`.
    SetInfo {
        /// The attribute to set.
        attribute: ClientAttribute,
        /// The value: printable ASCII without spaces.
        value: &'a [u8],
    },
    /// `KILL`.
    Kill {
        /// Selects the connections to close.
        filter: KillFilter<'a>,
    },
    /// `NO-EVICT`.
    NoEvict {
        /// True for `ON`, false for `OFF`.
        on: bool,
    },
    /// `NO-TOUCH`.
    NoTouch {
        /// True for `ON`, false for `OFF`.
        on: bool,
    },
    /// `REPLY`.
    Reply(ReplyMode),
}

/// An attribute that a client library reports with `CLIENT SETINFO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAttribute {
    /// `LIB-NAME`.
    LibraryName,
    /// `LIB-VER`.
    LibraryVersion,
}

/// Selects the connections that `CLIENT KILL` closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KillFilter<'a> {
    /// `KILL address:port`. The reply is `OK` or `ERR No such client`.
    AddressOnly(&'a [u8]),
    /// Selects connections that match all given filters. The reply is the number closed.
    All {
        /// `ID`.
        id: Option<u64>,
        /// `ADDR`.
        address: Option<&'a [u8]>,
        /// `LADDR`.
        local_address: Option<&'a [u8]>,
        /// `USER`.
        user: Option<&'a [u8]>,
        /// `SKIPME`: exclude the calling connection. Defaults to true.
        skip_me: bool,
    },
}

/// `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyMode {
    /// Enable replies. The reply is `OK`.
    On,
    /// Disable replies, including the reply to this command.
    Off,
    /// Suppress the replies to this command and the next.
    Skip,
}

/// `COMMAND`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CommandQuery<'a> {
    /// `COMMAND`.
    All,
    /// `COUNT`.
    Count,
    /// `INFO`.
    Info {
        /// Command names. An empty list selects all commands.
        names: List<'a>,
    },
    /// `DOCS`.
    Docs {
        /// Command names. An empty list selects all commands.
        names: List<'a>,
    },
    /// `LIST`.
    List {
        /// `FILTERBY`.
        filter: Option<ListFilter<'a>>,
    },
    /// `GETKEYS`.
    GetKeys {
        /// The command to inspect, with its arguments.
        command: List<'a>,
    },
}

/// `COMMAND LIST FILTERBY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListFilter<'a> {
    /// `MODULE`. Matches nothing, because there are no modules.
    Module,
    /// `ACLCAT`.
    Category(&'a [u8]),
    /// `PATTERN`.
    Pattern(&'a [u8]),
}

/// `CONFIG`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ConfigCommand<'a> {
    /// `GET`.
    Get {
        /// Glob patterns (case-insensitive).
        patterns: List<'a>,
    },
    /// `SET`.
    Set {
        /// Parameter names and values.
        pairs: Pairs<'a>,
    },
    /// `RESETSTAT`.
    ResetStat,
}

/// `CLUSTER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterCommand<'a> {
    /// `INFO`.
    Info,
    /// `NODES`.
    Nodes,
    /// `SLOTS`.
    Slots,
    /// `SHARDS`.
    Shards,
    /// `MYID`.
    MyId,
    /// `MYSHARDID`.
    MyShardId,
    /// `KEYSLOT`.
    KeySlot {
        /// The key to hash.
        key: &'a [u8],
    },
    /// `COUNTKEYSINSLOT`.
    CountKeysInSlot {
        /// The hash slot, below 16,384.
        slot: u16,
    },
    /// `GETKEYSINSLOT`.
    GetKeysInSlot {
        /// The hash slot, below 16,384.
        slot: u16,
        /// Maximum number of keys to return.
        count: u64,
    },
    /// `REPLICAS`, `SLAVES`.
    Replicas {
        /// A node id of 40 hexadecimal digits. The parser does not validate it.
        node: &'a [u8],
    },
    /// `LINKS`.
    Links,
}

/// `EVENKEEL`, the admin commands. Nodes are identified by name and shards by number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum EvenkeelCommand<'a> {
    /// `SHARDS`.
    Shards,
    /// `TRANSFER shard [node]`.
    Transfer {
        /// Shard number.
        shard: u16,
        /// The new leader, or `None` to let the cluster select the best candidate.
        node: Option<&'a [u8]>,
    },
    /// `MOVE shard node [node ...]`.
    Move {
        /// Shard number.
        shard: u16,
        /// The complete new set of voters.
        voters: List<'a>,
    },
    /// `DRAIN node`.
    Drain {
        /// Name of the node.
        node: &'a [u8],
    },
    /// `JOIN node`.
    Join {
        /// Name of the node.
        node: &'a [u8],
    },
    /// `REMOVE node`.
    Remove {
        /// Name of the node.
        node: &'a [u8],
    },
    /// `NODES`.
    Nodes,
    /// `BALANCE [WITHOUT node [node ...]]`.
    Balance {
        /// Nodes that must not be assigned any replicas.
        without: List<'a>,
    },
    /// `SCRUB [STATUS]`.
    Scrub {
        /// True to start a scrub pass, false to only report the status of the latest one.
        begin: bool,
    },
    /// `SNAPSHOT`.
    Snapshot(SnapshotCommand<'a>),
}

/// `EVENKEEL SNAPSHOT`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum SnapshotCommand<'a> {
    /// `BEGIN shard`.
    Begin {
        /// Shard number.
        shard: u16,
    },
    /// `NEXT token index`.
    Next {
        /// The token returned by `BEGIN`.
        token: &'a [u8],
        /// Index of the part, starting at 0. The same part may be requested again.
        index: u64,
    },
    /// `END token`.
    End {
        /// The token returned by `BEGIN`.
        token: &'a [u8],
    },
}

/// `SLOWLOG`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowLogCommand {
    /// `GET`.
    Get {
        /// Maximum number of entries, or -1 for all. Defaults to 10.
        count: i64,
    },
    /// `LEN`.
    Len,
    /// `RESET`.
    Reset,
}

/// `LATENCY`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LatencyCommand<'a> {
    /// `LATEST`.
    Latest,
    /// `HISTORY`.
    History {
        /// The event name.
        event: &'a [u8],
    },
    /// `RESET`.
    Reset {
        /// Event names. An empty list selects all events.
        events: List<'a>,
    },
    /// `HISTOGRAM`.
    Histogram {
        /// Command names. An empty list selects all commands.
        commands: List<'a>,
    },
}

/// `ACL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclCommand<'a> {
    /// `WHOAMI`.
    WhoAmI,
    /// `LIST`.
    List,
    /// `USERS`.
    Users,
    /// `CAT`. `table::categories` builds the reply.
    Cat {
        /// The category whose commands to list, or `None` to list the categories.
        category: Option<&'a [u8]>,
    },
}
