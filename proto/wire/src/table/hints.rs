//! What `COMMAND` reports in order to agree with Valkey, beyond what follows from a `Spec`. Cluster
//! clients route by these flags and tips. Nothing in the server depends on them.
//!
//! Each table pairs a word with the commands that it applies to. The test `differential::command_table`
//! compares the result with Valkey's.

type Table = &'static [(&'static str, &'static str)];

#[rustfmt::skip]
pub(super) const ADDED_FLAGS: Table = &[
    ("admin", "debug"),
    ("pubsub", "psubscribe publish pubsub|channels pubsub|numpat pubsub|numsub pubsub|shardchannels \
        pubsub|shardnumsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe"),
    ("noscript", "acl|cat acl|list acl|users acl|whoami auth client|caching client|getname \
        client|getredir client|id client|info client|kill client|list client|no-evict client|no-touch \
        client|reply client|setinfo client|setname client|tracking client|trackinginfo client|unblock \
        config|get config|resetstat config|set debug discard eval eval_ro evalsha evalsha_ro exec hello \
        latency|histogram latency|history latency|latest latency|reset module|list monitor multi psubscribe \
        punsubscribe quit reset role script|exists script|flush script|load ssubscribe subscribe \
        sunsubscribe unsubscribe unwatch watch"),
    ("loading", "debug"),
    ("stale", "debug eval eval_ro evalsha evalsha_ro script|exists script|flush script|load"),
    ("skip_monitor", "eval eval_ro evalsha evalsha_ro"),
    ("skip_commandlog", "exec"),
    ("no_mandatory_keys", "eval eval_ro evalsha evalsha_ro"),
    ("allow_busy", "auth client|caching client|getname client|getredir client|id client|no-evict \
        client|no-touch client|reply client|setinfo client|setname discard hello multi quit reset select \
        unwatch watch"),
];

#[rustfmt::skip]
pub(super) const OMITTED_FLAGS: Table = &[
    ("admin", "lastsave role"),
    ("denyoom", "hexpire hexpireat hpexpire hpexpireat"),
    ("loading", "asking cluster|countkeysinslot cluster|getkeysinslot cluster|keyslot cluster|links \
        cluster|replicas cluster|slaves module|list ping pubsub"),
    ("stale", "asking module|list ping pubsub"),
];

#[rustfmt::skip]
pub(super) const ADDED_CATEGORIES: Table = &[
    ("keyspace", "dbsize flushall flushdb"),
    ("list", "sort sort_ro"),
    ("set", "sort sort_ro"),
    ("sortedset", "sort sort_ro"),
    ("admin", "debug"),
    ("dangerous", "debug restore sort sort_ro"),
    ("connection", "asking command command|count command|docs command|getkeys command|getkeysandflags \
        command|help command|info command|list readonly readwrite wait"),
];

pub(super) const OMITTED_CATEGORIES: Table = &[
    ("connection", "client"),
    ("keyspace", "object sort sort_ro wait"),
    ("pubsub", "pubsub pubsub|help"),
    ("read", "eval_ro evalsha_ro"),
    ("scripting", "script"),
    ("stream", "xgroup xinfo"),
];

#[rustfmt::skip]
pub(super) const TIPS: Table = &[
    ("nondeterministic_output", "client|info client|list cluster|getkeysinslot cluster|info cluster|links \
        cluster|myshardid cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots dump \
        hrandfield hscan info lastsave latency|histogram latency|history latency|latest memory|stats object|encoding \
        object|freq object|idletime object|refcount pttl randomkey scan slowlog|get slowlog|len spop \
        srandmember sscan time ttl xadd xautoclaim xclaim xinfo|consumers xpending xtrim zrandmember zscan"),
    ("nondeterministic_output_order", "command command|docs command|info command|list hgetall hkeys hvals \
        keys module|list sdiff sinter smembers sunion"),
    ("request_policy:all_nodes", "client|setinfo client|setname config|resetstat config|set \
        latency|histogram latency|history latency|latest latency|reset script|flush script|load \
        slowlog|get slowlog|len slowlog|reset"),
    ("request_policy:all_shards", "dbsize flushall flushdb info keys memory|stats ping randomkey script|exists wait"),
    ("request_policy:multi_shard", "del exists mget mset msetex touch unlink"),
    ("request_policy:special", "scan"),
    ("response_policy:agg_logical_and", "script|exists"),
    ("response_policy:agg_min", "wait"),
    ("response_policy:agg_sum", "dbsize del exists latency|reset slowlog|len touch unlink"),
    ("response_policy:all_succeeded", "client|setinfo client|setname config|resetstat config|set flushall \
        flushdb mset msetex ping script|flush script|load slowlog|reset"),
    ("response_policy:special", "info latency|histogram latency|history latency|latest memory|stats randomkey scan"),
];

/// The flags of the key specifications, which commas separate, where they differ from those of the
/// command's permissions.
#[rustfmt::skip]
pub(super) const KEY_FLAGS: Table = &[
    ("RO", "exists hexists hlen hstrlen llen memory|usage object|encoding object|freq object|idletime \
        object|refcount scard sismember strlen touch type watch xlen zcard"),
    ("RO access", "xreadgroup"),
    ("RO access,OW update", "copy"),
    ("RO access,OW update,OW update", "georadius georadiusbymember"),
    ("RO access,RO access", "sort_ro"),
    ("RO access,RO access,OW update", "sort"),
    ("RM delete", "delifeq"),
    ("RW access", "hgetex pfcount"),
    ("RW access delete", "blmpop blpop brpop bzmpop bzpopmax bzpopmin hgetdel lmpop lpop rpop spop zmpop zpopmax \
        zpopmin"),
    ("RW access delete,OW insert", "renamenx"),
    ("RW access delete,OW update", "rename"),
    ("RW access delete,RW insert", "blmove brpoplpush lmove rpoplpush smove"),
    ("RW access insert,RO access", "pfmerge"),
    ("RW access update", "eval evalsha"),
    ("RW access update variable_flags", "bitfield set"),
    ("RW delete", "hdel lrem ltrim srem xautoclaim xdel xgroup|delconsumer xgroup|destroy xtrim zrem \
        zremrangebylex zremrangebyrank zremrangebyscore"),
    ("RW insert", "append hsetex hsetnx linsert lpush lpushx pfadd rpush rpushx sadd xgroup|create \
        xgroup|createconsumer"),
    ("RW update", "xclaim zadd"),
    ("OW insert", "msetnx setnx"),
    ("OW update", "mset msetex psetex restore setex"),
    ("OW update,RO access", "bitop geosearchstore sdiffstore sinterstore sunionstore zdiffstore \
        zinterstore zrangestore zunionstore"),
    ("not_key", "spublish ssubscribe sunsubscribe"),
];

/// Returns the words of a table that apply to a command.
pub(super) fn words(table: Table, command: &str) -> impl Iterator<Item = &'static str> {
    // The search for a substring is much faster, and rules out most rows.
    let has_command =
        move |names: &str| names.contains(command) && names.split(' ').any(|name| name == command);
    table.iter().filter(move |(_, names)| has_command(names)).map(|(word, _)| *word)
}

/// Applies two tables to the words that follow from a command's `Spec`.
pub(super) fn adjust(
    derived: impl Iterator<Item = &'static str>,
    command: &str,
    added: Table,
    omitted: Table,
) -> impl Iterator<Item = &'static str> {
    let is_kept = move |word: &&str| words(omitted, command).all(|other| other != *word);
    derived.filter(is_kept).chain(words(added, command))
}
