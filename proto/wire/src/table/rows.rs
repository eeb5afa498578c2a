//! The entries of the command table. Clients can list them with `COMMAND`.

use super::{
    CommandInfo, FLAG_ADMIN as ADMIN, FLAG_BLOCKING as BLOCKING, FLAG_DANGEROUS as DANGEROUS,
    FLAG_DENYOOM as DENYOOM, FLAG_FAST as FAST, FLAG_LOADING as LOADING, FLAG_NO_AUTH as NO_AUTH,
    FLAG_NO_MULTI as NO_MULTI, FLAG_READONLY as READONLY, FLAG_WRITE as WRITE, Group, KeyPositions,
    names::Name,
};

const NONE: KeyPositions = KeyPositions { first: 0, last: 0, step: 0 };
const ONE: KeyPositions = KeyPositions { first: 1, last: 1, step: 1 };
const TWO: KeyPositions = KeyPositions { first: 1, last: 2, step: 1 };
const ALL: KeyPositions = KeyPositions { first: 1, last: -1, step: 1 };
const PAIRS: KeyPositions = KeyPositions { first: 1, last: -1, step: 2 };
const SECOND: KeyPositions = KeyPositions { first: 2, last: 2, step: 1 };

/// All top-level commands, sorted by group and name.
#[rustfmt::skip] // One entry per line.
pub static COMMANDS: [CommandInfo; 77] = [
    row("append", Name::Append, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "2.0.0", "Appends bytes to a key's value."),
    row("decr", Name::Decr, 2, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Subtracts 1 from an integer value."),
    row("decrby", Name::DecrBy, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Subtracts the given amount from an integer value."),
    row("get", Name::Get, 2, READONLY | FAST, ONE, Group::String, "1.0.0", "Returns a key's value."),
    row("getdel", Name::GetDel, 2, WRITE | FAST, ONE, Group::String, "6.2.0", "Returns a key's value and deletes the key."),
    row("getex", Name::GetEx, -2, WRITE | FAST, ONE, Group::String, "6.2.0", "Returns a key's value and sets its expiry."),
    row("getrange", Name::GetRange, 4, READONLY, ONE, Group::String, "2.4.0", "Returns a byte range of a value."),
    row("getset", Name::GetSet, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Sets a key and returns its old value."),
    row("incr", Name::Incr, 2, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Adds 1 to an integer value."),
    row("incrby", Name::IncrBy, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Adds the given amount to an integer value."),
    row("incrbyfloat", Name::IncrByFloat, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "2.6.0", "Adds a floating-point amount to a numeric value."),
    row("mget", Name::MGet, -2, READONLY | FAST, ALL, Group::String, "1.0.0", "Returns the values of several keys."),
    row("mset", Name::MSet, -3, WRITE | DENYOOM, PAIRS, Group::String, "1.0.1", "Sets several keys. Atomic for keys in the same shard."),
    row("msetnx", Name::MSetNx, -3, WRITE | DENYOOM, PAIRS, Group::String, "1.0.1", "Sets several keys in the same shard if none of them exists."),
    row("psetex", Name::PSetEx, 4, WRITE | DENYOOM, ONE, Group::String, "2.6.0", "Sets a key with a TTL in milliseconds."),
    row("set", Name::Set, -3, WRITE | DENYOOM, ONE, Group::String, "1.0.0", "Sets a key."),
    row("setex", Name::SetEx, 4, WRITE | DENYOOM, ONE, Group::String, "2.0.0", "Sets a key with a TTL in seconds."),
    row("setnx", Name::SetNx, 3, WRITE | DENYOOM | FAST, ONE, Group::String, "1.0.0", "Sets a key if it does not exist."),
    row("setrange", Name::SetRange, 4, WRITE | DENYOOM, ONE, Group::String, "2.2.0", "Overwrites a value starting at an offset."),
    row("strlen", Name::StrLen, 2, READONLY | FAST, ONE, Group::String, "2.2.0", "Returns the length of a value in bytes."),
    row("substr", Name::SubStr, 4, READONLY, ONE, Group::String, "1.0.0", "Returns a byte range of a value."),
    row("copy", Name::Copy, -3, WRITE | DENYOOM, TWO, Group::Generic, "6.2.0", "Copies a key within its shard."),
    row("del", Name::Del, -2, WRITE, ALL, Group::Generic, "1.0.0", "Deletes keys."),
    row("exists", Name::Exists, -2, READONLY | FAST, ALL, Group::Generic, "1.0.0", "Counts how many of the given keys exist."),
    row("expire", Name::Expire, -3, WRITE | FAST, ONE, Group::Generic, "1.0.0", "Sets a key's TTL in seconds."),
    row("expireat", Name::ExpireAt, -3, WRITE | FAST, ONE, Group::Generic, "1.2.0", "Sets a key's expiry as a Unix time in seconds."),
    row("expiretime", Name::ExpireTime, 2, READONLY | FAST, ONE, Group::Generic, "7.0.0", "Returns a key's expiry as a Unix time in seconds."),
    row("keyrange", Name::KeyRange, -3, READONLY, NONE, Group::Generic, "7.2.0", "Returns a range of keys in byte order. Requires an ordered keyspace."),
    row("keys", Name::Keys, 2, READONLY | DANGEROUS, NONE, Group::Generic, "1.0.0", "Returns every key that matches a pattern. Expensive."),
    row("object", Name::Object, -2, 0, NONE, Group::Generic, "2.2.3", "Inspects how a key is stored.").with(&OBJECT),
    row("persist", Name::Persist, 2, WRITE | FAST, ONE, Group::Generic, "2.2.0", "Removes a key's expiry."),
    row("pexpire", Name::PExpire, -3, WRITE | FAST, ONE, Group::Generic, "2.6.0", "Sets a key's TTL in milliseconds."),
    row("pexpireat", Name::PExpireAt, -3, WRITE | FAST, ONE, Group::Generic, "2.6.0", "Sets a key's expiry as a Unix time in milliseconds."),
    row("pexpiretime", Name::PExpireTime, 2, READONLY | FAST, ONE, Group::Generic, "7.0.0", "Returns a key's expiry as a Unix time in milliseconds."),
    row("pttl", Name::PTtl, 2, READONLY | FAST, ONE, Group::Generic, "2.6.0", "Returns a key's remaining TTL in milliseconds."),
    row("randomkey", Name::RandomKey, 1, READONLY, NONE, Group::Generic, "1.0.0", "Returns a random key."),
    row("rename", Name::Rename, 3, WRITE, TWO, Group::Generic, "1.0.0", "Renames a key within its shard."),
    row("renamenx", Name::RenameNx, 3, WRITE | FAST, TWO, Group::Generic, "1.0.0", "Renames a key within its shard if the new key does not exist."),
    row("scan", Name::Scan, -2, READONLY, NONE, Group::Generic, "2.8.0", "Iterates over the keyspace with a cursor."),
    row("touch", Name::Touch, -2, READONLY | FAST, ALL, Group::Generic, "3.2.1", "Marks keys as recently used."),
    row("ttl", Name::Ttl, 2, READONLY | FAST, ONE, Group::Generic, "1.0.0", "Returns a key's remaining TTL in seconds."),
    row("type", Name::Type, 2, READONLY | FAST, ONE, Group::Generic, "1.0.0", "Returns the type of a value."),
    row("unlink", Name::Unlink, -2, WRITE | FAST, ALL, Group::Generic, "4.0.0", "Deletes keys."),
    row("wait", Name::Wait, 3, BLOCKING, NONE, Group::Generic, "3.0.0", "Returns the number of replicas that have this connection's writes."),
    row("discard", Name::Discard, 1, LOADING | FAST, NONE, Group::Transactions, "2.0.0", "Aborts the open transaction."),
    row("exec", Name::Exec, 1, LOADING, NONE, Group::Transactions, "1.2.0", "Executes the queued commands of a transaction."),
    row("multi", Name::Multi, 1, LOADING | FAST | NO_MULTI, NONE, Group::Transactions, "1.2.0", "Starts a transaction."),
    row("unwatch", Name::Unwatch, 1, LOADING | FAST, NONE, Group::Transactions, "2.2.0", "Stops watching all keys."),
    row("watch", Name::Watch, -2, LOADING | FAST | NO_MULTI, ALL, Group::Transactions, "2.2.0", "Makes the next transaction abort if one of the keys changes."),
    row("auth", Name::Auth, -2, LOADING | FAST | NO_AUTH, NONE, Group::Connection, "1.0.0", "Authenticates the client."),
    row("client", Name::Client, -2, 0, NONE, Group::Connection, "2.4.0", "Inspects and manages client connections.").with(&CLIENT),
    row("echo", Name::Echo, 2, LOADING | FAST, NONE, Group::Connection, "1.0.0", "Returns its argument."),
    row("hello", Name::Hello, -1, LOADING | FAST | NO_AUTH, NONE, Group::Connection, "6.0.0", "Selects the protocol version."),
    row("ping", Name::Ping, -1, LOADING | FAST, NONE, Group::Connection, "1.0.0", "Returns PONG, or its argument."),
    row("quit", Name::Quit, -1, LOADING | FAST | NO_AUTH, NONE, Group::Connection, "1.0.0", "Closes this connection."),
    row("reset", Name::Reset, 1, LOADING | FAST | NO_AUTH, NONE, Group::Connection, "6.2.0", "Restores this connection's initial state."),
    row("select", Name::Select, 2, LOADING | FAST, NONE, Group::Connection, "1.0.0", "Selects a keyspace by number or name."),
    row("asking", Name::Asking, 1, LOADING | FAST, NONE, Group::Cluster, "3.0.0", "Has no effect, because ASK redirects are not used."),
    row("cluster", Name::Cluster, -2, 0, NONE, Group::Cluster, "3.0.0", "Inspects the cluster topology.").with(&CLUSTER),
    row("evenkeel", Name::Evenkeel, -2, 0, NONE, Group::Cluster, "7.2.0", "Administers the cluster.").with(&EVENKEEL),
    row("readonly", Name::ReadOnly, 1, LOADING | FAST, NONE, Group::Cluster, "3.0.0", "Allows this connection to read from replicas."),
    row("readwrite", Name::ReadWrite, 1, LOADING | FAST, NONE, Group::Cluster, "3.0.0", "Disables reads from replicas for this connection."),
    row("acl", Name::Acl, -2, 0, NONE, Group::Server, "6.0.0", "Inspects users and command categories.").with(&ACL),
    row("command", Name::Command, -1, LOADING, NONE, Group::Server, "2.8.13", "Describes all commands.").with(&COMMAND),
    row("config", Name::Config, -2, 0, NONE, Group::Server, "2.0.0", "Reads and changes configuration parameters.").with(&CONFIG),
    row("dbsize", Name::DbSize, 1, READONLY | FAST, NONE, Group::Server, "1.0.0", "Counts the keys of the keyspace."),
    row("debug", Name::Debug, -2, 0, NONE, Group::Server, "1.0.0", "Provides commands for testing clients.").with(&DEBUG),
    row("flushall", Name::FlushAll, -1, WRITE | DANGEROUS, NONE, Group::Server, "1.0.0", "Deletes all keys of all keyspaces."),
    row("flushdb", Name::FlushDb, -1, WRITE | DANGEROUS, NONE, Group::Server, "1.0.0", "Deletes all keys of the keyspace."),
    row("info", Name::Info, -1, LOADING | DANGEROUS, NONE, Group::Server, "1.0.0", "Returns the server's status and statistics."),
    row("lastsave", Name::LastSave, 1, LOADING | FAST | ADMIN | DANGEROUS, NONE, Group::Server, "1.0.0", "Returns the node's start time. Acknowledged writes are already durable."),
    row("latency", Name::Latency, -2, 0, NONE, Group::Server, "2.8.13", "Provides the latency monitor commands. The monitor is disabled.").with(&LATENCY),
    row("memory", Name::Memory, -2, 0, NONE, Group::Server, "4.0.0", "Inspects memory usage.").with(&MEMORY),
    row("module", Name::Module, -2, 0, NONE, Group::Server, "4.0.0", "Lists modules. Modules are not supported.").with(&MODULE),
    row("role", Name::Role, 1, LOADING | FAST | ADMIN | DANGEROUS, NONE, Group::Server, "2.8.12", "Returns the replication role, which is always master."),
    row("slowlog", Name::SlowLog, -2, 0, NONE, Group::Server, "2.2.12", "Reads and resets the slow log.").with(&SLOWLOG),
    row("time", Name::Time, 1, LOADING | FAST, NONE, Group::Server, "2.6.0", "Returns the server's current time."),
];

/// The commands of multi-master keyspaces, as `COMMAND` describes them. The gateway parses them, so
/// they have no `Name` of their own: `id` is that of the closest Redis command and is not used.
#[rustfmt::skip] // One entry per line.
pub(super) static MULTI_MASTER_COMMANDS: [CommandInfo; 4] = [
    row("vdel", Name::Del, 3, WRITE | NO_MULTI, ONE, Group::String, "7.2.0", "Deletes the siblings that a causal context covers."),
    row("vget", Name::Get, -2, READONLY | NO_MULTI, ONE, Group::String, "7.2.0", "Returns a key's causal context and siblings."),
    row("vset", Name::Set, -4, WRITE | DENYOOM | NO_MULTI, ONE, Group::String, "7.2.0", "Replaces the siblings that a causal context covers."),
    row("consistency", Name::ReadOnly, -1, LOADING | FAST | NO_MULTI, NONE, Group::Connection, "7.2.0", "Sets or returns this connection's consistency level in multi-master keyspaces."),
];

#[rustfmt::skip] // One entry per line.
const OBJECT: [CommandInfo; 5] = [
    row("object|encoding", Name::ObjectEncoding, 3, READONLY, SECOND, Group::Generic, "2.2.3", "Returns the encoding of a value."),
    row("object|freq", Name::ObjectFreq, 3, READONLY, SECOND, Group::Generic, "4.0.0", "Returns how often a key is used, under an LFU policy."),
    row("object|help", Name::ObjectHelp, 2, LOADING, NONE, Group::Generic, "6.2.0", "Lists the subcommands."),
    row("object|idletime", Name::ObjectIdleTime, 3, READONLY, SECOND, Group::Generic, "2.2.3", "Returns an error, because idle time is not tracked."),
    row("object|refcount", Name::ObjectRefCount, 3, READONLY, SECOND, Group::Generic, "2.2.3", "Returns 1."),
];

#[rustfmt::skip] // One entry per line.
const CLIENT: [CommandInfo; 11] = [
    row("client|getname", Name::ClientGetName, 2, LOADING, NONE, Group::Connection, "2.6.9", "Returns this connection's name."),
    row("client|help", Name::ClientHelp, 2, LOADING, NONE, Group::Connection, "5.0.0", "Lists the subcommands."),
    row("client|id", Name::ClientId, 2, LOADING, NONE, Group::Connection, "5.0.0", "Returns this connection's id."),
    row("client|info", Name::ClientInfo, 2, LOADING, NONE, Group::Connection, "6.2.0", "Describes this connection."),
    row("client|kill", Name::ClientKill, -3, LOADING | ADMIN | DANGEROUS, NONE, Group::Connection, "2.4.0", "Closes client connections."),
    row("client|list", Name::ClientList, -2, LOADING | ADMIN | DANGEROUS, NONE, Group::Connection, "2.4.0", "Describes all connections."),
    row("client|no-evict", Name::ClientNoEvict, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Connection, "7.0.0", "Has no effect, because connections are never evicted."),
    row("client|no-touch", Name::ClientNoTouch, 3, LOADING, NONE, Group::Connection, "7.2.0", "Has no effect. Reads still count as accesses."),
    row("client|reply", Name::ClientReply, 3, LOADING, NONE, Group::Connection, "3.2.0", "Enables or disables replies on this connection."),
    row("client|setinfo", Name::ClientSetInfo, 4, LOADING, NONE, Group::Connection, "7.2.0", "Sets the client library's name or version."),
    row("client|setname", Name::ClientSetName, 3, LOADING, NONE, Group::Connection, "2.6.9", "Sets this connection's name."),
];

#[rustfmt::skip] // One entry per line.
const CLUSTER: [CommandInfo; 13] = [
    row("cluster|countkeysinslot", Name::ClusterCountKeysInSlot, 3, LOADING, NONE, Group::Cluster, "3.0.0", "Counts the keys in a hash slot."),
    row("cluster|getkeysinslot", Name::ClusterGetKeysInSlot, 4, LOADING, NONE, Group::Cluster, "3.0.0", "Returns keys in a hash slot."),
    row("cluster|help", Name::ClusterHelp, 2, LOADING, NONE, Group::Cluster, "5.0.0", "Lists the subcommands."),
    row("cluster|info", Name::ClusterInfo, 2, LOADING, NONE, Group::Cluster, "3.0.0", "Returns the cluster's status."),
    row("cluster|keyslot", Name::ClusterKeySlot, 3, LOADING, NONE, Group::Cluster, "3.0.0", "Returns a key's hash slot."),
    row("cluster|links", Name::ClusterLinks, 2, LOADING, NONE, Group::Cluster, "7.0.0", "Lists the connections between nodes."),
    row("cluster|myid", Name::ClusterMyId, 2, LOADING, NONE, Group::Cluster, "3.0.0", "Returns this node's id."),
    row("cluster|myshardid", Name::ClusterMyShardId, 2, LOADING, NONE, Group::Cluster, "7.2.0", "Returns this node's id as its shard id."),
    row("cluster|nodes", Name::ClusterNodes, 2, LOADING, NONE, Group::Cluster, "3.0.0", "Lists the nodes, one per line."),
    row("cluster|replicas", Name::ClusterReplicas, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "5.0.0", "Lists the replicas of a node's slots."),
    row("cluster|shards", Name::ClusterShards, 2, LOADING, NONE, Group::Cluster, "7.0.0", "Lists the shards and their nodes."),
    row("cluster|slaves", Name::ClusterSlaves, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "3.0.0", "Lists the replicas of a node's slots."),
    row("cluster|slots", Name::ClusterSlots, 2, LOADING, NONE, Group::Cluster, "3.0.0", "Lists the hash slot ranges and their primaries."),
];

#[rustfmt::skip] // One entry per line.
const EVENKEEL: [CommandInfo; 11] = [
    row("evenkeel|balance", Name::EvenkeelBalance, -2, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Rebalances replicas across the nodes, or leaders if the replicas are balanced."),
    row("evenkeel|drain", Name::EvenkeelDrain, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Moves all replicas off a node."),
    row("evenkeel|help", Name::EvenkeelHelp, 2, LOADING, NONE, Group::Cluster, "7.2.0", "Lists the subcommands."),
    row("evenkeel|join", Name::EvenkeelJoin, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Allows a node with this name to join."),
    row("evenkeel|move", Name::EvenkeelMove, -4, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Sets the voters of a shard."),
    row("evenkeel|nodes", Name::EvenkeelNodes, 2, LOADING, NONE, Group::Cluster, "7.2.0", "Lists the members, including pending ones."),
    row("evenkeel|remove", Name::EvenkeelRemove, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Removes a node that has no replicas."),
    row("evenkeel|scrub", Name::EvenkeelScrub, -2, LOADING | ADMIN, NONE, Group::Cluster, "7.2.0", "Verifies this node's data on disk and repairs corruption."),
    row("evenkeel|shards", Name::EvenkeelShards, 2, LOADING, NONE, Group::Cluster, "7.2.0", "Lists the shards with their leaders and voters."),
    row("evenkeel|snapshot", Name::EvenkeelSnapshot, -4, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Takes a snapshot of a shard and returns it in parts."),
    row("evenkeel|transfer", Name::EvenkeelTransfer, -3, LOADING | ADMIN | DANGEROUS, NONE, Group::Cluster, "7.2.0", "Transfers a shard's leadership to another node."),
];

#[rustfmt::skip] // One entry per line.
const ACL: [CommandInfo; 5] = [
    row("acl|cat", Name::AclCat, -2, LOADING, NONE, Group::Server, "6.0.0", "Lists the categories, or the commands in a category."),
    row("acl|help", Name::AclHelp, 2, LOADING, NONE, Group::Server, "6.0.0", "Lists the subcommands."),
    row("acl|list", Name::AclList, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "6.0.0", "Lists the users and their permissions."),
    row("acl|users", Name::AclUsers, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "6.0.0", "Lists users."),
    row("acl|whoami", Name::AclWhoAmI, 2, LOADING, NONE, Group::Server, "6.0.0", "Returns this connection's user."),
];

#[rustfmt::skip] // One entry per line.
const COMMAND: [CommandInfo; 6] = [
    row("command|count", Name::CommandCount, 2, LOADING, NONE, Group::Server, "2.8.13", "Counts the commands."),
    row("command|docs", Name::CommandDocs, -2, LOADING, NONE, Group::Server, "7.0.0", "Returns the documentation of commands."),
    row("command|getkeys", Name::CommandGetKeys, -3, LOADING, NONE, Group::Server, "2.8.13", "Returns the keys of a command."),
    row("command|help", Name::CommandHelp, 2, LOADING, NONE, Group::Server, "5.0.0", "Lists the subcommands."),
    row("command|info", Name::CommandInfo, -2, LOADING, NONE, Group::Server, "2.8.13", "Returns the arity, flags and key positions of commands."),
    row("command|list", Name::CommandList, -2, LOADING, NONE, Group::Server, "7.0.0", "Lists the command names."),
];

#[rustfmt::skip] // One entry per line.
const CONFIG: [CommandInfo; 4] = [
    row("config|get", Name::ConfigGet, -3, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.0.0", "Returns configuration parameters."),
    row("config|help", Name::ConfigHelp, 2, LOADING, NONE, Group::Server, "5.0.0", "Lists the subcommands."),
    row("config|resetstat", Name::ConfigResetStat, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.0.0", "Resets the statistics counters."),
    row("config|set", Name::ConfigSet, -4, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.0.0", "Changes configuration parameters."),
];

#[rustfmt::skip] // One entry per line.
const DEBUG: [CommandInfo; 2] = [
    row("debug|help", Name::DebugHelp, 2, LOADING, NONE, Group::Server, "5.0.0", "Lists the subcommands."),
    row("debug|sleep", Name::DebugSleep, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "1.0.0", "Delays the reply on this connection."),
];

#[rustfmt::skip] // One entry per line.
const LATENCY: [CommandInfo; 5] = [
    row("latency|help", Name::LatencyHelp, 2, LOADING, NONE, Group::Server, "2.8.13", "Lists the subcommands."),
    row("latency|histogram", Name::LatencyHistogram, -2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "7.0.0", "Returns an empty map, because the latency monitor is disabled."),
    row("latency|history", Name::LatencyHistory, 3, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.8.13", "Returns an empty list, because the latency monitor is disabled."),
    row("latency|latest", Name::LatencyLatest, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.8.13", "Returns an empty list, because the latency monitor is disabled."),
    row("latency|reset", Name::LatencyReset, -2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.8.13", "Has no effect, because the latency monitor is disabled."),
];

#[rustfmt::skip] // One entry per line.
const MEMORY: [CommandInfo; 2] = [
    row("memory|help", Name::MemoryHelp, 2, LOADING, NONE, Group::Server, "4.0.0", "Lists the subcommands."),
    row("memory|usage", Name::MemoryUsage, -3, READONLY, SECOND, Group::Server, "4.0.0", "Returns the memory used by a key, in bytes."),
];

#[rustfmt::skip] // One entry per line.
const MODULE: [CommandInfo; 2] = [
    row("module|help", Name::ModuleHelp, 2, LOADING, NONE, Group::Server, "5.0.0", "Lists the subcommands."),
    row("module|list", Name::ModuleList, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "4.0.0", "Returns an empty list."),
];

#[rustfmt::skip] // One entry per line.
const SLOWLOG: [CommandInfo; 4] = [
    row("slowlog|get", Name::SlowLogGet, -2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.2.12", "Returns the newest slow log entries."),
    row("slowlog|help", Name::SlowLogHelp, 2, LOADING, NONE, Group::Server, "6.2.0", "Lists the subcommands."),
    row("slowlog|len", Name::SlowLogLen, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.2.12", "Counts the slow log entries."),
    row("slowlog|reset", Name::SlowLogReset, 2, LOADING | ADMIN | DANGEROUS, NONE, Group::Server, "2.2.12", "Clears the slow log."),
];

#[expect(clippy::too_many_arguments, reason = "one parameter per table column")]
const fn row(
    name: &'static str,
    id: Name,
    arity: i8,
    flags: u16,
    keys: KeyPositions,
    group: Group,
    since: &'static str,
    summary: &'static str,
) -> CommandInfo {
    CommandInfo { name, id, arity, flags, keys, group, since, summary, subcommands: &[] }
}

impl CommandInfo {
    const fn with(mut self, subcommands: &'static [CommandInfo]) -> CommandInfo {
        self.subcommands = subcommands;
        self
    }
}
