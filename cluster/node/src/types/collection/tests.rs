//! Collections with deep trees, against plain containers. The command model checks the replies.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use evenkeel_wire::backup::Entry;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::*;
use crate::command::restore::{self, Parts};
use crate::command::{Invocation, scan};
use crate::diagnostics::observe::digest;
use crate::evaluation::{Chunking, Seen, View, hidden_keys};

mod compact;
mod indexes;
mod sparse;

/// Keys whose values are all on disk when a command starts.
#[derive(Default, Clone)]
struct Keys {
    values: BTreeMap<Vec<u8>, (Vec<u8>, ValueType, u64)>,
    is_packed: bool,
    leaves_garbage: bool,
    allows_compact: bool,
    /// Nodes are written as in a backup, or by release 0.4.0.
    lacks_indexes: bool,
    /// Chunks keep their numbers and change by splices, as in memory.
    has_tables: bool,
    loaded: BTreeSet<Vec<u8>>,
    accessed: RefCell<BTreeSet<Vec<u8>>>,
    /// The evaluations and the written bytes of the last command.
    cost: (usize, usize),
    seed: u64,
    elapsed_ms: u64,
    field_time_ms: Option<u64>,
}

impl View for Keys {
    fn field_time_ms(&self, _key: &[u8]) -> Option<u64> {
        self.field_time_ms
    }

    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.accessed.borrow_mut().insert(key.to_vec());
        self.values.get(key).map_or(Seen::Absent, |&(ref value, _, expires_at_ms)| {
            match self.loaded.contains(key) {
                true => Seen::Present { version: 1, expires_at_ms, value },
                false => {
                    Seen::PresentElsewhere { version: 1, expires_at_ms, size: value.len() as u32 }
                }
            }
        })
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (self.get(key), self.values.get(key).map_or(ValueType::STRING, |it| it.1))
    }

    fn chunking(&self) -> Chunking {
        let is_on = !self.is_packed;
        Chunking {
            collections: is_on,
            strings: is_on,
            compact: self.allows_compact,
            indexes: !self.lacks_indexes,
            garbage: self.leaves_garbage,
            tables: self.has_tables,
            splices: self.has_tables,
            ..Chunking::default()
        }
    }

    fn table_chunk(&self, id: u64, number: u64) -> Option<&[u8]> {
        self.values.get(&*hidden_keys::table_chunk(id, number)).map(|it| &it.0[..])
    }

    fn random_seed(&self) -> u64 {
        self.seed
    }
}

impl Keys {
    fn ask(&mut self, line: &str) -> Reply {
        self.run(&OwnedCommand::of(&Vec::from_iter(
            line.split_ascii_whitespace().map(str::as_bytes),
        )))
    }

    fn run(&mut self, command: &OwnedCommand) -> Reply {
        let arguments = command.arguments();
        (self.loaded, self.cost) = Default::default();
        let done = loop {
            self.cost.0 += 1;
            match Invocation::parse(arguments.list(0))
                .unwrap()
                .unwrap()
                .evaluate(self, 1 + self.elapsed_ms)
            {
                Ok(done) => break done,
                Err(keys) => self.loaded.extend(keys.into_iter().map(Into::into)),
            }
        };
        for Update { key, value, value_type, expires_at_ms, part, .. } in done.writes {
            self.cost.1 += key.len() + value.as_ref().map_or(0, |it| it.len());
            match value {
                Some(value) if let Some(part) = part => {
                    let chunk = &mut self.values.get_mut(&*key).unwrap().0;
                    for (span, bytes) in part.splices(&value) {
                        chunk.splice(span.start as usize..span.end as usize, bytes.iter().copied());
                    }
                    assert_eq!(chunk.len(), part.size as usize);
                    continue;
                }
                Some(value) => self
                    .values
                    .insert(key.into_owned(), (value.into_owned(), value_type, expires_at_ms)),
                None => self.values.remove(&*key),
            };
        }
        done.reply
    }

    fn filled(mut self, command: &str, count: usize) -> Keys {
        let elements = String::from_iter((0..count).map(|it| format!("{it} member:{it:020} ")));
        self.ask(&format!("{command} k {elements}"));
        self
    }

    fn below(&mut self, limit: usize) -> usize {
        self.seed = digest(self.seed, b"next");
        (self.seed >> 32) as usize % limit
    }

    /// Returns the elements of `k` in the pages of a scan. `between` runs after each page.
    fn scan(&mut self, name: &str, mut between: impl FnMut(&mut Keys, &[Reply])) -> Vec<Reply> {
        let mut cursor = 0;
        let mut all = Vec::new();
        loop {
            let page;
            (cursor, page) = scan::parts(self.ask(&format!("{name} k {cursor} COUNT 50"))).unwrap();
            between(self, &page);
            all.extend(page);
            if cursor == 0 {
                return all;
            }
        }
    }

    /// Checks that `read` needs every chunk with the id of `k`.
    fn check_no_leak(&mut self, read: impl FnOnce(&mut Keys)) {
        self.accessed.take();
        read(self);
        let Some((root, ..)) = self.values.get(&b"k"[..]).filter(|it| it.1.has_chunks()) else {
            return;
        };
        let prefix = hidden_keys::chunks_of(b"k", id_of(root).unwrap());
        assert!(
            self.values
                .keys()
                .filter(|it| it.starts_with(&prefix))
                .all(|it| self.accessed.borrow().contains(it))
        );
    }
}

/// A long common prefix makes long separators, and so a deep tree.
fn name(number: usize) -> String {
    format!("{}{number}", "x".repeat([0, 150, 150, 700, 3000][number % 5]))
}

fn bulks<T: AsRef<[u8]>>(all: impl IntoIterator<Item = T>) -> Reply {
    Reply::Array(all.into_iter().map(Reply::bulk).collect())
}

#[test]
fn a_list_agrees_with_a_vector() {
    for seed in 0..4 {
        let mut keys =
            Keys { seed, is_packed: seed == 0, has_tables: seed == 3, ..Keys::default() };
        let mut list = Vec::<String>::new();
        for step in 0..1500 {
            let new = name(keys.below(400));
            let at = keys.below(list.len().max(1));
            let (line, ()) = match keys.below(if list.is_empty() { 2 } else { 6 + step / 300 }) {
                0 => (format!("LPUSH k {new}"), list.insert(0, new)),
                1 | 2 => (format!("RPUSH k {new}"), list.push(new)),
                3 => (
                    format!("LINSERT k AFTER {} {new}", list[at]),
                    list.insert(list.iter().position(|it| *it == list[at]).unwrap() + 1, new),
                ),
                4 => (format!("LSET k {at} {new}"), list[at] = new),
                5 => ("RPOPLPUSH k k".into(), list.rotate_right(1)),
                6 | 7 => (format!("LREM k 0 {new}"), list.retain(|it| *it != new)),
                8 => ("RPOP k".into(), list.truncate(list.len() - 1)),
                _ => (format!("LTRIM k {} -1", at / 2), drop(list.drain(..at / 2))),
            };
            assert!(!keys.ask(&line).is_error());
            if step % 25 == 0 {
                keys.check_no_leak(|it| {
                    assert!(it.ask("LRANGE k 0 -1") == bulks(&list), "{seed}, {step}")
                });
            }
        }
    }
}

#[test]
fn a_sorted_set_agrees_with_an_ordered_set() {
    for seed in 0..4 {
        let mut keys =
            Keys { seed, is_packed: seed == 0, has_tables: seed == 3, ..Keys::default() };
        let mut set = BTreeSet::new();
        for step in 0..1200 {
            let member = name(keys.below(450));
            let score = keys.below(4) as i64 - 2;
            let at = keys.below(set.len().max(1));
            let rank = set.iter().position(|(_, it)| *it == member);
            assert_eq!(
                keys.ask(&format!("ZRANK k {member}")),
                rank.map_or(Reply::Null, |it| Reply::Integer(it as i64))
            );
            let verb = keys.below(5 + step / 400);
            let mut ranks = 0..;
            set.retain(|(_, it)| {
                if verb < 6 {
                    *it != member
                } else {
                    !(at..=2 * at).contains(&ranks.next().unwrap())
                }
            });
            set.extend((verb < 4).then(|| (score, member.clone())));
            let line = match verb {
                ..4 => format!("ZADD k {score} {member}"),
                4 | 5 => format!("ZREM k {member}"),
                _ => format!("ZREMRANGEBYRANK k {at} {}", 2 * at),
            };
            assert!(!keys.ask(&line).is_error());
            if step % 25 == 0 {
                keys.check_no_leak(|keys| {
                    assert!(
                        keys.ask("ZRANGE k 0 -1") == bulks(set.iter().map(|it| &it.1)),
                        "{seed}, {step}"
                    );
                    keys.ask("ZSCAN k 1 COUNT 1000");
                    assert_eq!(keys.scan("ZSCAN", |_, _| ()).len(), 2 * set.len());
                });
            }
        }
    }
}

#[test]
fn a_large_removal_leaves_stale_members_that_nobody_sees() {
    let mut keys = Keys { leaves_garbage: true, ..Keys::default() };
    let pairs = String::from_iter((0..6000).map(|number| format!(" {number} {}", name(number))));
    keys.ask(&format!("ZADD k{pairs}"));
    assert_eq!(keys.ask("ZREMRANGEBYSCORE k 0 (4500"), Reply::Integer(4500));
    assert!(keys.cost.1 < 50_000, "{:?}", keys.cost);
    assert_eq!(keys.ask("ZREM k 5 4500"), Reply::Integer(1));
    assert_eq!(keys.ask("ZADD k NX 10 10"), Reply::Integer(1));
    keys.ask("COPY k c");
    let expected = bulks([10].into_iter().chain(4501..6000).map(name));
    for line in ["ZRANGE k 0 -1", "ZINTER 2 k c", "ZUNION 2 c k"] {
        assert!(keys.ask(line) == expected, "{line}");
    }
    for line in ["ZSCORE k 15", "ZRANK c 15", "ZADD k XX INCR 1 15"] {
        assert_eq!(keys.ask(line), Reply::Null, "{line}");
    }
    assert_eq!(keys.scan("ZSCAN", |_, _| ()).len(), 2 * 1500);
}

#[test]
fn only_distinct_members_count_against_the_size_of_a_value() {
    let mut keys = Keys { is_packed: true, ..Keys::default() };
    let add = |count| {
        format!(
            "SADD k{}",
            String::from_iter((0..20_000).map(|at| format!(" {:0>99}", at % count)))
        )
    };
    assert!(matches!(keys.ask(&add(20_000)), Reply::Error(text) if text.contains("take 1048")));
    assert_eq!(keys.ask(&add(9000)), Reply::Integer(9000));
}

/// Each command names up to 300 members, some of them twice.
#[test]
fn changes_in_bulk_agree_with_a_map() {
    for seed in 0..3 {
        let mut keys = Keys { seed, has_tables: seed == 2, ..Keys::default() };
        let mut scores = BTreeMap::new();
        for step in 0..60 {
            let count = 1 + keys.below(300);
            let is_add = keys.below(60) >= step;
            let before = scores.len();
            let mut line = String::from(if is_add { "ZADD k" } else { "ZREM k" });
            for _ in 0..count {
                let member = name(keys.below(900));
                let score = keys.below(50);
                line += &if is_add { format!(" {score} {member}") } else { format!(" {member}") };
                let _old =
                    if is_add { scores.insert(member, score) } else { scores.remove(&member) };
            }
            assert_eq!(keys.ask(&line), Reply::Integer(before.abs_diff(scores.len()) as i64));
            let ordered = BTreeSet::from_iter(scores.iter().map(|(member, score)| (score, member)));
            let expected = bulks(ordered.iter().map(|(_, member)| member));
            keys.check_no_leak(|keys| {
                assert!(keys.ask("ZRANGE k 0 -1") == expected, "{seed}, {step}");
                keys.ask("ZSCAN k 1 COUNT 1000");
            });
            ["DEL c", "COPY k c"].iter().for_each(|line| drop(keys.ask(line)));
            for line in ["ZRANGE c 0 -1", "ZINTER 2 k c", "ZUNION 2 c k"] {
                assert!(keys.ask(line) == expected, "{seed}, {step}: {line}");
            }
        }
    }
}

#[test]
fn pushes_at_either_end_fill_their_leaves() {
    let mut keys = Keys::default();
    for name in ["LPUSH", "RPUSH"].repeat(1000) {
        keys.ask(&format!("{name} k {}", "x".repeat(98)));
    }
    assert!((100..110).contains(&keys.values.len()), "{}", keys.values.len());
}

fn filled(command: &str, count: usize) -> Keys {
    Keys::default().filled(command, count)
}

#[test]
fn a_change_of_a_large_collection_writes_little_and_takes_few_rounds() {
    let many = format!("HDEL k {}", String::from_iter((0..100).map(|it| format!("{it} "))));
    for (fill, change, size_max) in [
        ("HSET", "HSET k 5 x", 4096),
        ("RPUSH", "LPOP k", 4096),
        ("SADD", "SPOP k", 4096),
        ("ZADD", "ZADD k 5 x", 8192),
        ("HSET", &many, 250_000),
        ("ZADD", "ZREMRANGEBYRANK k 0 -1", 1),
        ("RPUSH", "LTRIM k 0 9", 1024),
        ("SADD", "RENAME k {k}2", 1024),
    ] {
        let mut keys = filled(fill, 10_000);
        assert!(!keys.ask(change).is_error());
        assert!(
            keys.cost.0 <= 7 && (1..=size_max).contains(&keys.cost.1),
            "{change}: {:?}",
            keys.cost
        );
    }
}

#[test]
fn a_change_in_a_table_writes_only_what_differs() {
    for (fill, change) in [
        ("HSET", "HSET k 5 x"),
        ("RPUSH", "RPOPLPUSH k k"),
        ("SADD", "SREM k 5"),
        ("ZADD", "ZINCRBY k 2000 member:00000000000000000005"),
    ] {
        let mut keys = Keys { has_tables: true, ..Keys::default() }.filled(fill, 3000);
        assert!(!keys.ask(change).is_error());
        assert!((1..600).contains(&keys.cost.1), "{change}: {:?}", keys.cost);
    }
}

#[test]
fn a_range_of_names_needs_only_ordered_names() {
    assert_eq!(
        filled("ZADD", 300).ask(&format!("ZLEXCOUNT k (member:{:020} [member:{:020}", 7, 207)),
        Reply::Integer(200)
    );
}

#[test]
fn a_scan_returns_every_member_while_those_before_it_are_removed() {
    let mut keys = filled("SADD", 1000);
    let remove = |keys: &mut Keys, page: &[Reply]| {
        for member in page {
            let Reply::Bulk(member) = member else { panic!("{member:?}") };
            keys.run(&OwnedCommand::of(&[b"SREM", b"k", member]));
        }
    };
    assert_eq!(keys.scan("SSCAN", remove).len(), 2000);
    assert_eq!(keys.ask("EXISTS k"), Reply::Integer(0));
}

#[test]
fn an_interrupted_restore_with_repeated_parts_gives_the_same_collection() {
    for (fill, read) in [
        ("HSET", "HGETALL k"),
        ("RPUSH", "LRANGE k 0 -1"),
        ("SADD", "SMEMBERS k"),
        ("ZADD", "ZRANGE k 0 -1 WITHSCORES"),
    ] {
        let mut source = filled(fill, 2100);
        let mut target = Keys::default();
        let (value, value_type, _) = &source.values[&b"k"[..]];
        for (count, expected) in [(2, Reply::OK), (9, Reply::OK), (1, Reply::Null)] {
            let mut parts =
                Parts::of(&Entry { key: b"k", value, expires_at_ms: 77 }, *value_type).unwrap();
            for _ in 0..count.min(parts.remaining().div_ceil(1024)) {
                let part =
                    parts.next(true, &|key| Some(source.values.get(key)?.0.clone())).unwrap();
                (0..2).for_each(|_| assert_eq!(target.run(&part), expected));
            }
        }
        assert!(source.ask(read) == target.ask(read));
        assert_eq!(target.ask("PEXPIRETIME k"), Reply::Integer(77));
    }
}

#[test]
fn damaged_bytes_cause_errors_and_no_panic() {
    for (fill, lines) in [
        (
            "ZADD",
            "ZRANK k member:00000000000000000050;ZINCRBY k 1 member:00000000000000000090;ZADD k 1 x;ZPOPMIN k 70;ZSCAN k 1;ZRANGE k (5 90 BYSCORE;ZRANDMEMBER k 9;ZREMRANGEBYRANK k 1 -2;BZPOPMAX k 0",
        ),
        (
            "RPUSH",
            "LINDEX k 77;RPOPLPUSH k k;LPUSH k x;LREM k 0 7;LSET k 99 x;RPOP k 99;LTRIM k 1 1",
        ),
    ] {
        let mut both = [false, true]
            .map(|has_tables| Keys { has_tables, ..Keys::default() }.filled(fill, 150));
        let mut error_count = 0;
        for round in 0..300 {
            let intact = &mut both[round % 2];
            let mut keys = intact.clone();
            let [key, at, byte] = [3, 40, 256].map(|limit| intact.below(limit));
            let value =
                &mut keys.values.values_mut().filter(|it| !it.0.is_empty()).nth(key).unwrap().0;
            value.get_mut(at).into_iter().for_each(|it| *it = byte as u8);
            error_count +=
                usize::from(lines.split(';').filter(|line| keys.ask(line).is_error()).count() != 0);
            assert!(!keys.ask("DEL k").is_error());
        }
        assert!(50 < error_count, "{error_count}");
    }
}

#[test]
fn a_client_cannot_use_a_hidden_key() {
    let mut keys = filled("SADD", 200);
    let hidden = keys.values.keys().next_back().unwrap().clone();
    for arguments in [
        &[b"SET", &hidden[..], b"x"][..],
        &[b"DEL", &hidden],
        &[b"SADD", &hidden, b"x"],
        &[b"RENAME", b"k", &hidden],
    ] {
        assert!(format!("{:?}", keys.run(&OwnedCommand::of(arguments))).contains("reserved"));
    }
}

#[test]
fn a_large_string_agrees_with_a_vector_and_writes_only_what_changes() {
    let mut keys = Keys::default();
    let mut string = "s".repeat(40_000).into_bytes();
    keys.run(&OwnedCommand::of(&[b"SET", b"k", &string]));
    keys.ask("EXPIRE k 9");
    for round in 0..300 {
        let near_boundary =
            |keys: &mut Keys, limit| (keys.below(limit) * 4096 + keys.below(3)).max(2) - 1;
        let size = near_boundary(&mut keys, 5);
        let before = string.len();
        let offset =
            if round % 3 == 0 { before } else { near_boundary(&mut keys, before / 4096 + 9) };
        let text =
            String::from_iter((round..round + size).map(|it| char::from(b'a' + (it % 23) as u8)));
        string.resize(before.max(offset + size), 0);
        string[offset..offset + size].copy_from_slice(text.as_bytes());
        let command =
            if offset == before { "APPEND k".to_owned() } else { format!("SETRANGE k {offset}") };
        assert_eq!(keys.ask(&format!("{command} {text}")), Reply::Integer(string.len() as i64));
        assert!(keys.cost.0 <= 3 && keys.cost.1 < size + offset.saturating_sub(before) + 18_000);

        let at = near_boundary(&mut keys, before / 4096);
        let old = std::mem::replace(&mut string[at], 7);
        assert_eq!(
            keys.ask(&format!("BITFIELD k SET u8 #{at} 7")),
            Reply::Array(vec![Reply::Integer(old.into())])
        );
        let part = &string[at..string.len().min(at + size + 1)];
        assert!(keys.ask(&format!("GETRANGE k {at} {}", at + size)) == Reply::bulk(part));
    }
    assert_eq!(keys.ask("PERSIST k"), Reply::Integer(1));
    assert!(keys.cost.1 < 500);
    keys.check_no_leak(|keys| assert!(keys.ask("GET k") == Reply::bulk(&string)));
    ["COPY k a", "RENAME a {k}b", "RENAME {k}b {k}c"].iter().for_each(|it| drop(keys.ask(it)));
    assert!(keys.ask("MGET k {k}c") == bulks([&string; 2]));
}

#[test]
fn fields_with_ttls_agree_with_a_map() {
    let mut keys = Keys { leaves_garbage: true, ..Keys::default() };
    let mut model = BTreeMap::<String, u64>::new();
    for round in 0..1500 {
        keys.elapsed_ms += 1;
        model.retain(|_, at_ms| 1 + keys.elapsed_ms < *at_ms);
        let field = name(keys.below(120));
        let at_ms = keys.elapsed_ms + 2 + keys.below(300) as u64;
        match keys.below(8) {
            0..3 => assert_eq!(
                keys.ask(&format!("HSET k {field} 1")),
                Reply::Integer(model.insert(field, u64::MAX).is_none().into())
            ),
            3 => assert_eq!(
                keys.ask(&format!("HDEL k {field}")),
                Reply::Integer(model.remove(&field).is_some().into())
            ),
            4 => {
                assert_eq!(
                    keys.ask(&format!("HINCRBY k {field} 1")) == Reply::Integer(1),
                    !model.contains_key(&field)
                );
                model.entry(field).or_insert(u64::MAX);
            }
            _ => {
                let code = model.get_mut(&field).map(|it| *it = at_ms).map_or(-2, |()| 1);
                assert_eq!(
                    keys.ask(&format!("HPEXPIREAT k {at_ms} FIELDS 1 {field}")),
                    Reply::Array(vec![Reply::Integer(code)])
                );
            }
        }
        assert_eq!(keys.ask("HLEN k"), Reply::Integer(model.len() as i64));
        if round % 100 == 99 {
            for read in ["HKEYS k", "HRANDFIELD k 999"] {
                let Reply::Array(names) = keys.ask(read) else { panic!("{read}") };
                assert!(
                    names.len() == model.len()
                        && model.keys().all(|it| names.contains(&Reply::bulk(it)))
                );
            }
            assert_eq!(keys.scan("HSCAN", |_, _| ()).len(), 2 * model.len());
            let next_ms = model.values().filter(|it| **it != u64::MAX).min().unwrap_or(&0);
            assert_eq!(keys.ask("HPURGE k"), Reply::Integer(*next_ms as i64));
            keys.check_no_leak(|keys| drop(keys.ask("COPY k other REPLACE")));
        }
    }
}

#[test]
fn random_fields_are_unexpired_among_many_expired_ones() {
    let mut keys = Keys { leaves_garbage: true, ..Keys::default() };
    for field in 0..600 {
        keys.ask(&format!("HSET k {field} 1"));
        keys.ask(&format!("HPEXPIRE k {} FIELDS 1 {field}", if field < 200 { 99 } else { 9 }));
    }
    keys.elapsed_ms += 10;
    for count in [1i64, 20, -20, 150, -300] {
        let Reply::Array(mut names) = keys.ask(&format!("HRANDFIELD k {count}")) else { panic!() };
        assert_eq!(names.len() as i64, count.abs());
        while let Some(name) = names.pop() {
            assert!((0..200).any(|it| name == Reply::bulk(it.to_string())), "{name:?}");
            assert!(count < 0 || !names.contains(&name));
        }
    }
}

#[test]
fn fields_expire_by_the_time_of_their_own_shard() {
    let mut keys = Keys { leaves_garbage: true, ..Keys::default() };
    keys.ask("HSET k a 1 b 2");
    keys.ask("HPEXPIREAT k 50 FIELDS 1 a");
    keys.field_time_ms = Some(50);
    keys.ask("HPEXPIRE k 9 FIELDS 1 b");
    assert_eq!(keys.ask("HPTTL k FIELDS 2 a b"), Reply::Array([-2, 9].map(Reply::Integer).into()));
}

#[test]
fn a_search_finds_points_on_the_edges_of_the_map() {
    let mut keys = Keys { leaves_garbage: true, ..Keys::default() };
    keys.ask("GEOADD k 180 0 east -180 0 west 0 85.05112878 north");
    for (centre, count) in [("180 0", 2), ("179.999 0", 2), ("-179.999 0", 2), ("0 85.05", 1)] {
        let found = keys.ask(&format!("GEOSEARCH k FROMLONLAT {centre} BYRADIUS 1 km"));
        assert!(matches!(&found, Reply::Array(it) if it.len() == count), "{centre}: {found:?}");
    }
}
