//! The compact encoding, against the trees.

use super::*;

/// Texts at the edges of what is stored as an integer, and scores at the edges of what is exact.
const EDGES: &str = "0 -0 00 1 -1 +1 01 31 32 -32 -33 1.5 1e3 inf -inf 9007199254740993 4611686018427387903 \
                     4611686018427387904 -4611686018427387904 -4611686018427387905 9223372036854775807 \
                     -9223372036854775808 9223372036854775808";

/// For each type: commands that add, commands that remove, and reads. `#` is a name, and `%` a rank or a score.
const COMMANDS: [[&str; 3]; 4] = [
    [
        "HSET k # #;HSET k # # # # # #;HSETNX k # #;HINCRBY k # %",
        "HDEL k # # #;HPEXPIRE k 2 FIELDS 1 #;HPERSIST k FIELDS 1 #;HPURGE k",
        "HGETALL k;HMGET k # #;HLEN k;HSTRLEN k #;HPTTL k FIELDS 2 # #;HSCAN k 0;HSCAN k 9 COUNT 7",
    ],
    [
        "RPUSH k # # #;LPUSH k # #;LINSERT k BEFORE # #;LSET k % #",
        "LPOP k 2;RPOP k;LREM k % #;LTRIM k 1 -2;LMOVE k k LEFT RIGHT",
        "LRANGE k 0 -1;LRANGE k % %;LINDEX k %;LPOS k # COUNT 0;LPOS k # RANK -1 MAXLEN 9",
    ],
    [
        "SADD k #;SADD k # # # #",
        "SREM k # # #;SDIFFSTORE k k other",
        "SMEMBERS k;SMISMEMBER k # #;SINTERCARD 2 k k;SSCAN k 9 COUNT 7;SORT k ALPHA",
    ],
    [
        "ZADD k % #;ZADD k GT CH % # % # % #;ZINCRBY k % #",
        "ZREM k # #;ZPOPMIN k;ZPOPMAX k 2;ZREMRANGEBYRANK k 1 2",
        "ZRANGE k 0 -1 WITHSCORES;ZRANK k #;ZSCORE k #;ZCOUNT k (% %;ZRANGE k % (% BYSCORE;ZSCAN k 9 COUNT 7",
    ],
];

fn compact() -> Keys {
    Keys { allows_compact: true, leaves_garbage: true, ..Keys::default() }
}

impl Keys {
    fn is_compact(&self) -> bool {
        self.values.get(&b"k"[..]).is_some_and(|it| is_compact(it.1))
    }

    fn choose<'t>(&mut self, all: &'t str, separator: char) -> &'t str {
        let count = all.split(separator).count();
        all.split(separator).nth(self.below(count)).unwrap()
    }

    /// Fills in one of the commands. A name has up to `size_max` bytes.
    fn draw(&mut self, commands: &str, size_max: usize) -> String {
        let mut line = String::new();
        for letter in self.choose(commands, ';').chars() {
            line += &match (letter, self.below(4), self.below(400)) {
                ('#' | '%', 0, _) => self.choose(EDGES, ' ').to_owned(),
                ('#', 1, number) => format!("{number:x>0$}", number % size_max),
                ('#', _, number) => number.to_string(),
                ('%', _, number) => (number as i64 % 9 - 4).to_string(),
                _ => letter.to_string(),
            };
        }
        line
    }
}

/// The collections grow beyond a limit and shrink again. For a while the encoding is not allowed, as on a node that
/// has not yet seen the cluster's upgrade.
#[test]
fn every_reply_is_the_same_as_with_trees() {
    for [adds, removals, reads] in COMMANDS {
        let mut conversion_counts = [0; 2];
        for (seed, size_max) in [(1, 1), (2, 100), (3, 400)] {
            let mut keys = Keys { seed, is_packed: seed == 2, has_tables: seed == 3, ..compact() };
            let mut trees = Keys { allows_compact: false, ..keys.clone() };
            for step in 0..400 {
                keys.allows_compact = !(10..20).contains(&step);
                (keys.elapsed_ms, trees.elapsed_ms) = (step, step);
                let was_compact = keys.is_compact();
                let is_add = keys.below(10) < if step < 200 { 9 } else { 1 };
                for commands in [if is_add { adds } else { removals }, reads] {
                    let line = keys.draw(commands, size_max);
                    assert_eq!(keys.ask(&line), trees.ask(&line), "{seed}, {step}: {line}");
                }
                if keys.allows_compact && was_compact != keys.is_compact() {
                    conversion_counts[usize::from(was_compact)] += 1;
                }
            }
        }
        assert!(conversion_counts.iter().all(|count| *count != 0), "{adds}: {conversion_counts:?}");
    }
}

#[test]
fn a_member_is_stored_once_and_an_integer_takes_few_bytes() {
    for (line, size) in [
        ("HSET k name value visits 31", 2 + 5 + 6 + 7 + 1),
        ("RPUSH k a 1000", 2 + 2 + 2),
        ("SADD k 100000 100001 100001", 2 + 3 + 3),
        ("ZADD k 1700000000 member 0.5 other", 2 + 7 + 5 + 6 + 9),
    ] {
        let mut keys = compact();
        keys.ask(line);
        assert_eq!(keys.values[&b"k"[..]].0.len(), size, "{line}");
    }
}

#[test]
fn a_command_with_many_names_leaves_a_small_collection_compact() {
    let names =
        |numbers: std::ops::Range<usize>| String::from_iter(numbers.map(|it| format!(" {it}")));
    let mut keys = compact();
    assert_eq!(keys.ask(&format!("SADD k{}", names(0..250))), Reply::Integer(250));
    assert_eq!(keys.ask(&format!("SREM k{}", names(249..9000))), Reply::Integer(1));
    assert!(keys.is_compact());
    assert_eq!(keys.ask(&format!("SADD k{}", names(240..9000))), Reply::Integer(9000 - 249));
    assert_eq!(keys.ask("SCARD k"), Reply::Integer(9000));
}

#[test]
fn a_backup_has_the_same_elements_in_trees() {
    for (kind, [adds, _, reads]) in Kind::ALL.into_iter().zip(COMMANDS) {
        let mut keys = compact();
        let mut restored = Keys::default();
        for _ in 0..40 {
            let line = keys.draw(adds, 9);
            keys.ask(&line);
        }
        let (value, value_type, _) = &keys.values[&b"k"[..]];
        let (value, value_type) = without_compact(value, *value_type).unwrap();
        assert_eq!(value_type, kind.value_type());
        assert_eq!(without_compact(&value, value_type), None);
        restored.values.insert(b"k".to_vec(), (value, value_type, 0));
        let all = reads.split(';').next().unwrap();
        assert_eq!(restored.ask(all), keys.ask(all));
    }
}

#[test]
fn damaged_bytes_cause_errors_and_no_panic() {
    for commands in COMMANDS {
        let mut intact = compact();
        let mut error_count = 0;
        for _ in 0..8 {
            let line = intact.draw(commands[0], 9);
            intact.ask(&line);
        }
        for _ in 0..1000 {
            let mut keys = intact.clone();
            let value = &mut keys.values.get_mut(&b"k"[..]).unwrap().0;
            let at = intact.below(value.len());
            value[at] = intact.below(256) as u8 >> intact.below(8);
            for line in [2, 1, 0, 1, 2].map(|index| intact.draw(commands[index], 9)) {
                error_count += usize::from(keys.ask(&line) == Reply::error(DAMAGED));
            }
        }
        assert!(100 < error_count, "{error_count}");
    }
}
