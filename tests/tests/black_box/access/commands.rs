//! The permissions of every RESP command.

use std::collections::BTreeSet;

use serde_json::json;

use super::{ADMIN_KEY, PERMISSIONS, code, create_user, log_in, start, user_with, user_without};
use crate::resp::Reply;
use crate::scripts::eval;

/// Commands that work before a login.
const PUBLIC: &str = "AUTH wrong, HELLO 2 AUTH default wrong, QUIT, RESET";

/// Commands that need any of `read`, `write` and `delete`.
const SCRIPTS: &str = "EVAL return 0, EVAL_RO return 0, EVALSHA x 0, EVALSHA_RO x 0, \
                       SCRIPT LOAD return, SCRIPT EXISTS x";

/// The permissions that a command needs, and valid examples of the commands that need them.
const COMMANDS: [(&[&str], &str); 20] = [
    (&["read", "write"], "GETLEASE k 9"),
    (&["write"], "SETLEASE k 1 v, DELLEASE k 1"),
    (
        &[],
        "PING, ECHO x, SELECT 0, SELECT cache, TIME, ROLE, WAIT 0 0, MULTI, EXEC, DISCARD, UNWATCH, \
         INFO, INFO all, INFO server, INFO replication, INFO cluster, CONFIG GET databases, \
         ASKING, READONLY, READWRITE, CONSISTENCY, CLIENT ID, CLIENT INFO, CLIENT GETNAME, \
         CLIENT SETNAME x, CLIENT SETINFO LIB-NAME x, CLIENT NO-EVICT on, CLIENT NO-TOUCH on, \
         CLIENT UNORDERED ON, CLIENT REPLY ON, CLIENT TRACKING OFF, \
         COMMAND, COMMAND COUNT, COMMAND DOCS get, \
         COMMAND GETKEYSANDFLAGS get k, \
         COMMAND GETKEYS get k, COMMAND INFO get, COMMAND LIST, CLUSTER INFO, CLUSTER KEYSLOT k, \
         CLUSTER MYID, CLUSTER MYSHARDID, CLUSTER NODES, CLUSTER REPLICAS x, CLUSTER SLAVES x, \
         CLUSTER SHARDS, CLUSTER SLOTS, ACL WHOAMI, ACL CAT, ACL GENPASS, EVENKEEL KEYSPACE LIST, \
         EVENKEEL AUTH WHOAMI, UNSUBSCRIBE, PUNSUBSCRIBE, SUNSUBSCRIBE, PUBSUB CHANNELS, \
         PUBSUB SHARDCHANNELS, PUBSUB NUMPAT, PUBSUB NUMSUB, PUBSUB SHARDNUMSUB, CLIENT CACHING yes, \
         CLIENT GETREDIR, CLIENT TRACKINGINFO, SUBSCRIBE __redis__:invalidate, SENTINEL MASTERS, \
         SENTINEL GET-MASTER-ADDR-BY-NAME x, SENTINEL MASTER x, SENTINEL REPLICAS x, \
         SENTINEL SLAVES x, SENTINEL SENTINELS x",
    ),
    (
        &["read"],
        "GET k, MGET k l, STRLEN k, GETRANGE k 0 1, SUBSTR k 0 1, EXISTS k, TOUCH k, TTL k, PTTL k, \
         EXPIRETIME k, PEXPIRETIME k, TYPE k, OBJECT ENCODING k, OBJECT FREQ k, OBJECT IDLETIME k, \
         OBJECT REFCOUNT k, MEMORY USAGE k, WATCH k, VGET k, GETBIT k 0, BITCOUNT k, BITPOS k 1, \
         BITFIELD_RO k",
    ),
    (
        &["write"],
        "SET k v, SETNX k v, SETEX k 9 v, PSETEX k 9 v, MSET k v, MSETNX k v, APPEND k v, \
         SETRANGE k 0 v, EXPIRE k 9, PEXPIRE k 9, EXPIREAT k 9, PEXPIREAT k 9, PERSIST k, VSET k v -",
    ),
    (
        &["read", "write"],
        "SET k v GET, GETSET k v, GETEX k, INCR k, DECR k, INCRBY k 1, DECRBY k 1, INCRBYFLOAT k 1, \
         COPY k l, SETBIT k 0 1, BITFIELD k, BITOP NOT k l",
    ),
    (
        &["read"],
        "HEXISTS c f, HGET c f, HGETALL c, HKEYS c, HLEN c, HMGET c f, HRANDFIELD c, HSCAN c 0, \
         HSTRLEN c f, HVALS c, LINDEX c 0, LLEN c, LPOS c e, LRANGE c 0 1, SCARD c, SDIFF c, \
         SINTER c, SINTERCARD 1 c, SISMEMBER c e, SMEMBERS c, SMISMEMBER c e, SRANDMEMBER c, \
         SSCAN c 0, SUNION c, ZCARD c, ZCOUNT c 0 1, ZDIFF 1 c, ZINTER 1 c, ZINTERCARD 1 c, \
         ZLEXCOUNT c - +, ZMSCORE c e, ZRANDMEMBER c, ZRANGE c 0 1, ZRANGEBYLEX c - +, \
         ZRANGEBYSCORE c 0 1, ZRANK c e, ZREVRANGE c 0 1, ZREVRANGEBYLEX c + -, ZREVRANGEBYSCORE \
         c 1 0, ZREVRANK c e, ZSCAN c 0, ZSCORE c e, ZUNION 1 c, SORT c, \
         XLEN c, XRANGE c - +, XREVRANGE c + -, XPENDING c g, XREAD BLOCK 1 STREAMS c $, \
         XINFO STREAM c, XINFO GROUPS c, XINFO CONSUMERS c g",
    ),
    (
        &["write"],
        "HDEL c f, HMSET c f v, HSET c f v, HSETNX c f v, LINSERT c AFTER e e, LPUSH c e, LPUSHX \
         c e, LREM c 0 e, LSET c 0 e, LTRIM c 0 1, RPUSH c e, RPUSHX c e, SADD c e, SREM c e, \
         ZREM c e, ZREMRANGEBYLEX c - +, ZREMRANGEBYRANK c 0 1, ZREMRANGEBYSCORE c 0 1, \
         RESTOREPART c list 0 1 0 NX e, \
         XADD c * f v, XACK c g 1, XDEL c 1, XSETID c 1, XTRIM c MAXLEN 1, XGROUP CREATE c g 0, \
         XGROUP SETID c g 0, XGROUP DESTROY c g, XGROUP CREATECONSUMER c g u, \
         XGROUP DELCONSUMER c g u",
    ),
    (
        &["read", "write"],
        "HINCRBY c f 1, HINCRBYFLOAT c f 1, BLMOVE c d LEFT LEFT 0.01, BLMPOP 0.01 1 c LEFT, \
         BLPOP c 0.01, BRPOP c 0.01, BRPOPLPUSH c d 0.01, LMOVE c d LEFT LEFT, LMPOP 1 c LEFT, \
         LPOP c, RPOP c, RPOPLPUSH c d, SDIFFSTORE d c, SINTERSTORE d c, SUNIONSTORE d c, SMOVE c \
         d e, SPOP c, BZMPOP 0.01 1 c MIN, BZPOPMAX c 0.01, BZPOPMIN c 0.01, ZADD c 1 e, ZINCRBY \
         c 1 e, ZDIFFSTORE d 1 c, ZINTERSTORE d 1 c, ZUNIONSTORE d 1 c, ZRANGESTORE d c 0 1, \
         ZMPOP 1 c MIN, ZPOPMAX c, ZPOPMIN c, SORT c STORE d, \
         XREADGROUP GROUP g u STREAMS c >, XCLAIM c g u 0 1, XAUTOCLAIM c g u 0 -",
    ),
    (
        &["read"],
        "HTTL c FIELDS 1 f, HPTTL c FIELDS 1 f, HEXPIRETIME c FIELDS 1 f, HPEXPIRETIME c FIELDS 1 f, \
         SORT_RO c, LCS k l, DUMP k, PFCOUNT p, GEOPOS g e, GEOHASH g e, GEODIST g e e, \
         GEOSEARCH g FROMLONLAT 0 0 BYRADIUS 1 m, GEORADIUS_RO g 0 0 1 m, GEORADIUSBYMEMBER_RO g e 1 m",
    ),
    (
        &["write"],
        "HEXPIRE c 9 FIELDS 1 f, HPEXPIRE c 9 FIELDS 1 f, HEXPIREAT c 9 FIELDS 1 f, \
         HPEXPIREAT c 9 FIELDS 1 f, HPERSIST c FIELDS 1 f, HPURGE c, \
         HSETEX c FIELDS 1 f v, MSETEX 1 k v, RESTORE k 0 x, PFADD p e, GEOADD g 0 0 e",
    ),
    (
        &["read", "write"],
        "SET k v IFEQ v, HGETEX c PERSIST FIELDS 1 f, HGETDEL c FIELDS 1 f, \
         PFMERGE p q, GEORADIUS g 0 0 1 m STORE d, \
         GEORADIUSBYMEMBER g e 1 m STORE d, GEOSEARCHSTORE d g FROMLONLAT 0 0 BYRADIUS 1 m",
    ),
    (&["publish"], "PUBLISH c m, SPUBLISH c m"),
    (&["subscribe"], "SUBSCRIBE c, PSUBSCRIBE *, SSUBSCRIBE c"),
    (&["delete"], "DEL k, UNLINK k, VDEL k -, FLUSHDB"),
    (&["read", "delete"], "GETDEL k, DELIFEQ k v"),
    (&["read", "write", "delete"], "RENAME k l, RENAMENX k l"),
    (
        &["scan"],
        "SCAN 0, KEYS *, KEYRANGE - +, RANDOMKEY, DBSIZE, CLUSTER COUNTKEYSINSLOT 0, \
         CLUSTER GETKEYSINSLOT 0 1",
    ),
    (
        &["monitor"],
        "INFO server keyspace, CONFIG GET databases *, \
         INFO all memory, LASTSAVE, MODULE LIST, CLIENT LIST, CLUSTER LINKS, CONFIG GET *, SLOWLOG LEN, \
         LATENCY LATEST, LATENCY HISTORY x, LATENCY HISTOGRAM, MEMORY DOCTOR, EVENKEEL NODES, \
         MEMORY STATS, EVENKEEL HOTKEYS, \
         EVENKEEL SHARDS, EVENKEEL SCRUB STATUS, EVENKEEL KEYSPACE SHARDS default, \
         EVENKEEL REBALANCER STATUS",
    ),
    (
        &["admin"],
        "FLUSHALL, SENTINEL FAILOVER x, CLIENT KILL ID 99999, CLIENT UNPAUSE, CLIENT UNBLOCK 99999, \
         CONFIG SET timeout 0, CONFIG RESETSTAT, MONITOR, \
         CONFIG REWRITE, SLOWLOG GET, SLOWLOG RESET, LATENCY RESET, MEMORY PURGE, DEBUG SLEEP 0, \
         DEBUG SET-ACTIVE-EXPIRE 1, ACL LIST, ACL USERS, ACL GETUSER default, SCRIPT FLUSH, \
         EVENKEEL TRANSFER 0, EVENKEEL MOVE 0 x, EVENKEEL DRAIN x, EVENKEEL JOIN x, EVENKEEL REMOVE x, \
         EVENKEEL BALANCE, EVENKEEL SCRUB, EVENKEEL SNAPSHOT BEGIN 0, EVENKEEL SNAPSHOT NEXT x 0, \
         EVENKEEL SNAPSHOT END x, EVENKEEL REPAIR default 0, EVENKEEL AUTH USER LIST, \
         EVENKEEL KEYSPACE CREATE x REPLICATION none, EVENKEEL KEYSPACE ALTER x REPLICAS 1, \
         EVENKEEL KEYSPACE DROP default, EVENKEEL KEYSPACE SNAPSHOT default 9, EVENKEEL UPGRADE, \
         EVENKEEL KEYSPACE RANGES default, EVENKEEL KEYSPACE SPLIT default k, \
         EVENKEEL KEYSPACE SCAN default 0, EVENKEEL KEYSPACE RENEW-VERSIONS, \
         VSET k v - RESTORE, VDEL k - RESTORE",
    ),
];

fn bulk_strings(reply: &Reply) -> BTreeSet<String> {
    match reply {
        Reply::Bulk(bytes) => [String::from_utf8(bytes.clone()).unwrap()].into(),
        Reply::Array(parts) => parts.iter().flat_map(bulk_strings).collect(),
        other => panic!("{other:?}"),
    }
}

/// Returns the names of the commands and subcommands in the reply to `COMMAND`.
fn leaf_names(descriptions: &Reply) -> Vec<String> {
    let Reply::Array(descriptions) = descriptions else { panic!("{descriptions:?}") };
    let names = |description: &Reply| {
        let Reply::Array(fields) = description else { panic!("{description:?}") };
        let subcommands = leaf_names(fields.last().unwrap());
        if subcommands.is_empty() {
            bulk_strings(&fields[0]).into_iter().collect()
        } else {
            subcommands
        }
    };
    descriptions.iter().flat_map(names).collect()
}

#[test]
#[ignore = "ci"]
fn every_command_needs_a_login_and_each_of_its_permissions() {
    let node = start(&["firewall.login_failure_rate_max=0"]);
    let examples = || COMMANDS.iter().map(|it| it.1).chain([SCRIPTS]).flat_map(|it| it.split(", "));
    let names = leaf_names(&log_in(&node, ADMIN_KEY).ask("COMMAND"));
    assert!(100 < names.len(), "{names:?}");
    for name in names.iter().map(|name| name.to_uppercase().replace('|', " ")) {
        let is_example =
            |example: &str| example == name || example.starts_with(&format!("{name} "));
        if name.ends_with(" HELP") {
            assert_eq!(code(&node.connect().ask(&name)), "NOAUTH", "{name}");
        } else {
            assert!(examples().chain(PUBLIC.split(", ")).any(is_example), "add {name} to COMMANDS");
        }
    }
    for example in PUBLIC.split(", ") {
        assert_ne!(code(&node.connect().ask(example)), "NOAUTH", "{example}");
    }
    for example in examples().chain(["HELLO 3", "NOSUCHCOMMAND"]) {
        assert_eq!(code(&node.connect().ask(example)), "NOAUTH", "{example}");
    }

    for (needed, examples) in COMMANDS {
        let enough = user_with(&node, needed);
        let lacking: Vec<String> =
            needed.iter().map(|missing| user_without(&node, missing)).collect();
        for example in examples.split(", ") {
            for key in &lacking {
                assert_eq!(code(&log_in(&node, key).ask(example)), "NOPERM", "{example}");
            }
            let reply = log_in(&node, &enough).ask(example);
            assert!(!matches!(code(&reply), "NOPERM" | "NOAUTH"), "{example}: {reply:?}");
        }
    }
}

#[test]
fn a_prefix_grant_holds_in_transactions_scans_and_other_keyspaces() {
    let node = start(&["keyspaces.default.ordered=true"]);
    let grant =
        json!({ "permissions": PERMISSIONS[..4], "keyspace": "default", "prefix": "{t}a:" });
    let key = create_user(&node, "tenant", &json!([grant]));
    let mut admin = log_in(&node, ADMIN_KEY);
    let mut tenant = log_in(&node, &key);
    assert_eq!(code(&admin.ask("MSET {t}a:1 own {t}b:1 foreign")), "");

    let refused = "XREADGROUP GROUP streams {t}a:1 STREAMS {t}b:1 >, XREAD STREAMS {t}a:1 {t}b:1 0 0, \
                   GET {t}b:1, MGET {t}a:1 {t}b:1, MSET {t}a:2 v {t}b:1 v, DEL {t}a:1 {t}b:1, \
                   RENAME {t}b:1 {t}a:2, RENAME {t}a:1 {t}b:2, COPY {t}b:1 {t}a:2, RANDOMKEY, DBSIZE, \
                   FLUSHDB, KEYRANGE - +, KEYRANGE [{t}a: [{t}b:9, CLUSTER GETKEYSINSLOT 15891 9, \
                   EVENKEEL KEYSPACE SHOW cache";
    for command in refused.split(", ") {
        assert_eq!(code(&tenant.ask(command)), "NOPERM", "{command}");
    }
    let padded = format!("EVENKEEL KEYSPACE SHOW {}", "0".repeat(70));
    assert_eq!(code(&tenant.ask(&padded)), "NOPERM");
    let own = BTreeSet::from(["{t}a:1".to_owned()]);
    assert_eq!(bulk_strings(&tenant.ask("KEYS *")), own);
    assert_eq!(bulk_strings(&tenant.ask("KEYRANGE [{t}a: ({t}a;")), own);
    let mut cursor = "0".to_owned();
    let mut scanned = BTreeSet::new();
    loop {
        let Reply::Array(parts) = tenant.ask(&format!("SCAN {cursor} COUNT 1000")) else {
            panic!()
        };
        scanned.extend(bulk_strings(&parts[1]));
        cursor = bulk_strings(&parts[0]).pop_first().unwrap();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(scanned, own);
    let page = super::rest(
        &node,
        Some(&key),
        "GET",
        "/v1/keyspaces/default/keys?values=true",
        &json!(null),
    );
    assert!(page.text().contains("{t}a:1") && !page.text().contains("{t}b"), "{}", page.text());

    let replies = ["MULTI", "SET {t}a:1 changed", "GET {t}b:1", "EXEC"].map(|it| tenant.ask(it));
    assert_eq!(replies.each_ref().map(code), ["", "", "NOPERM", "EXECABORT"]);
    let replies = ["WATCH {t}b:1", "MULTI", "SET {t}a:1 changed", "EXEC"].map(|it| tenant.ask(it));
    assert_eq!(replies.each_ref().map(code), ["NOPERM", "", "", "EXECABORT"]);
    assert_eq!(admin.ask("GET {t}a:1"), Reply::Bulk(b"own".to_vec()));

    assert_eq!(tenant.ask("ACL WHOAMI"), Reply::Bulk(b"tenant".to_vec()));
    tenant.ask("SELECT cache");
    assert_eq!(code(&tenant.ask("GET {t}a:1")), "NOPERM");
    tenant.ask("RESET");
    assert_eq!(code(&tenant.ask("GET {t}a:1")), "NOAUTH");
}

#[test]
#[ignore = "ci"]
fn a_queued_command_does_not_run_after_its_permission_is_withdrawn() {
    let node = start(&[]);
    let grants = |permission| json!([{ "permissions": [permission], "keyspace": "*" }]);
    let mut client = log_in(&node, &create_user(&node, "writer", &grants("write")));
    let mut witness = log_in(&node, &create_user(&node, "writer", &grants("write")));
    assert_eq!(["MULTI", "SET key value"].map(|it| client.ask(it)).each_ref().map(code), ["", ""]);
    create_user(&node, "writer", &grants("read"));
    crate::cluster::wait_until("the role has changed", || code(&witness.ask("GET key")).is_empty());
    assert_eq!(code(&client.ask("EXEC")), "NOPERM");
    assert_eq!(witness.ask("GET key"), Reply::Null);
}

#[test]
#[ignore = "ci"]
fn a_script_has_the_permissions_of_its_caller() {
    let node = start(&["firewall.disabled_commands=[APPEND]"]);
    let monitor = &mut log_in(&node, &user_with(&node, &["monitor", "scan"]));
    SCRIPTS.split(", ").for_each(|it| assert_eq!(code(&monitor.ask(it)), "NOPERM", "{it}"));
    let grants = json!([
        { "permissions": ["read", "write"], "keyspace": "default", "prefix": "{t}a" },
        { "permissions": ["scan"], "keyspace": "default", "prefix": "{t}a1" },
        { "permissions": ["admin"], "keyspace": "cache" },
    ]);
    let tenant = &mut log_in(&node, &create_user(&node, "tenant", &grants));
    eval(tenant, "return redis.call('incr', '{t}a1')", "Integer(1)");
    for _ in ["written by the script", "listed"] {
        eval(
            tenant,
            "redis.call('setnx', '{t}a2', 1) return #redis.call('keys', '*')",
            "Integer(1)",
        );
    }
    eval(tenant, "return redis.acl_check_cmd('get', '{t}b')", "Null");
    for call in [
        "'publish', '{t}a', 1",
        "'get', '{t}b'",
        "'del', '{t}a1'",
        "'copy', '{t}a1', '{t}b'",
        "'append', '{t}a', 1",
    ] {
        eval(tenant, &format!("return redis.call({call})"), "NOPERM");
    }
    assert_eq!(code(&tenant.call(&[b"\0script", b"", b"return", &[0; 4]]).unwrap()), "ERR");
    crate::cluster::wait_until("the denial is logged", || node.log().contains("on `{t}b`"));
}

#[test]
#[ignore = "ci"]
fn a_wait_for_a_fill_ends_with_the_permission() {
    let node = start(&["listen.resp_keyspace=cache"]);
    let key = user_with(&node, &["read", "write"]);
    let client = &mut node.connect();
    crate::resp::check(client, &format!("AUTH {key}"), "OK");
    crate::resp::check(client, "GETLEASE k 900000", "fill");
    client.send("GETLEASE k 1 BLOCK 900000");
    create_user(&node, "has-read-write", &serde_json::json!([]));
    let reply = format!("{:?}", client.reply());
    assert!(reply.contains("wait") || reply.contains("NOPERM"), "{reply}");
}
