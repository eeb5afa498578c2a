//! Keys of every kind that a cluster version can store, with the replies that they must give. The
//! files in `testdata/releases` hold these keys, so those of a released version must not change.

use crate::backup_keyspaces::ok;
use crate::cluster::wait_until;
use crate::resp::{Reply, Resp, words};

const EXPIRY_MS: i64 = 4_000_000_000_000;
/// Enough for a collection of several chunks.
const ELEMENT_COUNT: usize = 300;

/// The durable keyspaces, with their first cluster version and their options.
const KEYSPACES: [(&str, usize, &str); 6] = [
    ("0", 1, ""),
    ("paxos", 2, "paxos SHARDS 2"),
    ("multi-master", 2, "multi-master SHARDS 2"),
    ("raft", 3, "raft SHARDS 2"),
    ("ranges", 3, "raft PARTITIONER range"),
    ("pages", 5, "paxos SHARDS 1 WHEN-FULL evict"),
];

/// Commands that write, a command that reads the result, and the words of its reply.
struct Case(Vec<String>, String, String);

pub(super) fn create_keyspaces(client: &mut Resp, version: usize) {
    for (name, _, options) in KEYSPACES[1..].iter().filter(|(_, since, _)| *since <= version) {
        ok(client, &format!("EVENKEEL KEYSPACE CREATE {name} REPLICATION {options}"));
    }
}

impl Case {
    /// An encrypted log cannot be compressed, so an archive with one has only such cases.
    fn is_small(&self) -> bool {
        let Case(writes, read, _) = self;
        let has_large_key = ["large", "stream"].iter().any(|name| read.contains(name));
        writes.concat().len() < 2_000 && !has_large_key
    }
}

/// Writes the keys that begin with `prefix`, and splits a key range among them.
pub(super) fn write(client: &mut Resp, version: usize, prefix: &str) {
    write_some(client, version, prefix, |_| true);
}

pub(super) fn write_small(client: &mut Resp, version: usize, prefix: &str) {
    write_some(client, version, prefix, Case::is_small);
}

pub(super) fn check(client: &mut Resp, version: usize, prefix: &str) {
    check_some(client, version, prefix, |_| true);
}

pub(super) fn check_small(client: &mut Resp, version: usize, prefix: &str) {
    check_some(client, version, prefix, Case::is_small);
}

fn write_some(client: &mut Resp, version: usize, prefix: &str, is_wanted: fn(&Case) -> bool) {
    for_each_case(client, version, prefix, |client, case| {
        for command in case.0.iter().filter(|_| is_wanted(&case)) {
            let reply = client.ask(command);
            assert!(!matches!(reply, Reply::Error(_)), "{command:.80}: {reply:?}");
        }
    });
    if 3 <= version {
        ok(client, &format!("EVENKEEL KEYSPACE SPLIT ranges {prefix}:m"));
    }
}

fn check_some(client: &mut Resp, version: usize, prefix: &str, is_wanted: fn(&Case) -> bool) {
    for_each_case(client, version, prefix, |client, case| {
        let Case(_, read, expected) = &case;
        if is_wanted(&case) {
            assert_eq!(words(client.ask(read)), *expected, "{read:.80}");
        }
    });
}

fn for_each_case(client: &mut Resp, version: usize, prefix: &str, run: impl Fn(&mut Resp, Case)) {
    for (keyspace, ..) in KEYSPACES.into_iter().filter(|(_, since, _)| *since <= version) {
        println!("keyspace {keyspace}, prefix {prefix}");
        wait_until("the keyspace serves", || {
            let replies = (client.ask(&format!("SELECT {keyspace}")), client.ask("DBSIZE"));
            matches!(replies, (Reply::Simple(_), Reply::Integer(_)))
        });
        let mut cases = strings();
        if 3 <= version && keyspace != "multi-master" {
            cases.extend(collections());
            let large = case("SETRANGE @large 2000000 end", "GETRANGE @large 2000000 -1", "end");
            cases.extend((keyspace != "ranges").then_some(large));
            cases.extend(if 4 <= version { field_ttls_and_encodings() } else { Vec::new() });
        }
        match keyspace {
            _ if version < 5 => (),
            "multi-master" => cases.extend(merging_types()),
            "ranges" => cases.extend(compact_collections()),
            _ => cases.extend(compact_collections().into_iter().chain([sparse_string()])),
        }
        let named = |command: &String| command.replace('@', &format!("{prefix}:"));
        for Case(writes, read, expected) in cases {
            run(client, Case(writes.iter().map(named).collect(), named(&read), expected));
        }
    }
}

/// A semicolon separates the writes, and `@` stands for the prefix of a key.
fn case(writes: &str, read: &str, expected: &str) -> Case {
    let writes = writes.split_terminator("; ").map(str::to_owned).collect();
    Case(writes, read.to_owned(), expected.to_owned())
}

/// Repeats a pattern, in which `#` stands for the number and `%` for a longer text.
fn repeat(pattern: &str, count: usize) -> String {
    let fill = |number: usize| {
        pattern.replace('#', &number.to_string()).replace('%', &format!("{number:x>40}"))
    };
    Vec::from_iter((1..=count).map(fill)).join(" ")
}

fn strings() -> Vec<Case> {
    let expiry = EXPIRY_MS.to_string();
    let long = "compressible".repeat(500);
    vec![
        case(
            &(repeat("SET @# %;", 20) + " "),
            &format!("MGET {}", repeat("@#", 20)),
            &repeat("%", 20),
        ),
        case(&format!("SET @long old; SET @long {long}"), "GET @long", &long),
        case(&format!("SET @volatile 1 PXAT {expiry}"), "PEXPIRETIME @volatile", &expiry),
        case("SET @deleted 1; DEL @deleted", "EXISTS @deleted", "0"),
    ]
}

fn collections() -> Vec<Case> {
    let [texts, numbers, pairs, scored, ones] =
        ["%", "#", "# %", "% #", "1"].map(|pattern| repeat(pattern, ELEMENT_COUNT));
    let entries = format!("MULTI; {} EXEC", repeat("XADD @stream # field %;", 100));
    let group = "XGROUP CREATE @stream g 0; XREADGROUP GROUP g c COUNT 3 STREAMS @stream >";
    vec![
        case("HSET @small a 1", "HGETALL @small", "a 1"),
        case(&format!("HSET @hash {pairs}"), &format!("HMGET @hash {numbers}"), &texts),
        case(&format!("RPUSH @list first {texts}; LPOP @list"), "LRANGE @list 0 -1", &texts),
        case(&format!("SADD @set {texts}"), &format!("SMISMEMBER @set {texts}"), &ones),
        case(&format!("ZADD @sorted {pairs}"), "ZRANGE @sorted 0 -1 WITHSCORES", &scored),
        case(&entries, "XRANGE @stream - +", &repeat("#-0 field %", 100)),
        case(&format!("{group}; XACK @stream g 2"), "XPENDING @stream g", "2 1-0 3-0 c 2"),
        case("MULTI; INCR @a; INCR @b; INCR @c; INCR @z; EXEC", "MGET @a @b @c @z", "1 1 1 1"),
    ]
}

fn field_ttls_and_encodings() -> Vec<Case> {
    let pairs = repeat("# %", ELEMENT_COUNT);
    let expire = format!("HSET @fields {pairs}; HPEXPIREAT @fields {EXPIRY_MS} FIELDS 1 7");
    let trim = format!("ZADD @trimmed {pairs}; ZREMRANGEBYSCORE @trimmed 2 299");
    vec![
        case(&expire, "HPEXPIRETIME @fields FIELDS 2 7 8", &format!("{EXPIRY_MS} -1")),
        case(&trim, "ZCARD @trimmed", "2"),
        case("PFADD @distinct a b c a", "PFCOUNT @distinct", "3"),
        case("GEOADD @places 13 52 a", "GEOSEARCH @places FROMLONLAT 13 52 BYRADIUS 1 km", "a"),
    ]
}

fn compact_collections() -> Vec<Case> {
    vec![
        case("RPUSH @short-list a b c", "LRANGE @short-list 0 -1", "a b c"),
        case("SADD @short-set a 7", "SMISMEMBER @short-set a 7 b", "1 1 0"),
        case("ZADD @short-sorted 2 b 1 a", "ZRANGE @short-sorted 0 -1 WITHSCORES", "a 1 b 2"),
    ]
}

fn sparse_string() -> Case {
    case("SETBIT @sparse 80000000 1", "BITPOS @sparse 1", "80000000")
}

fn merging_types() -> Vec<Case> {
    let [texts, numbers, pairs] = ["%", "#", "# %"].map(|pattern| repeat(pattern, ELEMENT_COUNT));
    vec![
        case("INCRBY @counter 5; DECR @counter", "GET @counter", "4"),
        case(&format!("HSET @paged {pairs}"), &format!("HMGET @paged {numbers}"), &texts),
        case("SADD @members a b; SREM @members a", "SMEMBERS @members", "b"),
        case("ZADD @scores 1 a; ZINCRBY @scores 2 a", "ZSCORE @scores a", "3"),
    ]
}
