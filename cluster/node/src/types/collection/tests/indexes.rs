//! Nodes with and without indexes.

use super::*;

impl Keys {
    /// Returns the number of chunks that have an index, and the size of all values.
    fn indexed_count_and_size(&self) -> (usize, usize) {
        let values = self.values.values();
        let indexed = values.clone().filter(|(value, ..)| !split_index(value).0.is_empty());
        (indexed.count(), values.map(|(value, ..)| value.len()).sum())
    }
}

const FILLS: [(&str, &str, &str); 4] = [
    ("HSET", "HSET k 5 x", "HGETALL k"),
    ("RPUSH", "LSET k 500 x", "LRANGE k 0 -1"),
    ("SADD", "SREM k 5", "SMEMBERS k"),
    ("ZADD", "ZREM k member:00000000000000000005", "ZRANGE k 0 -1 WITHSCORES"),
];

#[test]
fn nodes_get_an_index_as_they_change() {
    for (fill, change, read) in FILLS {
        for has_tables in [false, true] {
            let mut old =
                Keys { lacks_indexes: true, has_tables, ..Keys::default() }.filled(fill, 3000);
            let mut new = Keys { lacks_indexes: false, ..old.clone() };
            assert_eq!(old.ask(change), new.ask(change));
            assert!(old.ask(read) == new.ask(read), "{read}");

            assert_eq!(old.indexed_count_and_size().0, 0);
            assert!((1..=4).contains(&new.indexed_count_and_size().0), "{change}");
        }
    }
}

#[test]
fn indexes_add_less_than_three_percent() {
    for (fill, ..) in FILLS {
        let [(count, with), (_, without)] = [false, true].map(|lacks_indexes| {
            Keys { lacks_indexes, ..Keys::default() }.filled(fill, 10_000).indexed_count_and_size()
        });
        assert!(100 < count && with < without + 3 * without / 100, "{fill}: {with}, {without}");
    }
}

#[test]
fn a_backup_has_the_same_elements_without_indexes() {
    for (fill, _, read) in FILLS {
        for count in [30, 1000, 10_000] {
            let mut keys = filled(fill, count);
            let mut saved = keys.clone();
            for (value, value_type, _) in saved.values.values_mut() {
                if let Some(plain) = without_indexes(value, *value_type) {
                    (*value, *value_type) = plain;
                }
                assert!(!value_type.is_chunk() || *value_type == ValueType::CHUNK);
            }

            assert!(keys.ask(read) == saved.ask(read), "{read}");
            assert_eq!(saved.indexed_count_and_size().0, 0);
            assert!(saved.values[&b"k"[..]].0.len() <= keys.values[&b"k"[..]].0.len());
            assert!(saved.indexed_count_and_size().1 < keys.indexed_count_and_size().1);
        }
    }
}

#[test]
fn a_backup_keeps_the_chunks_of_a_string_that_look_like_nodes() {
    let mut keys = Keys::default();
    keys.run(&OwnedCommand::of(&[b"SET", b"k", &[0x80, 0, 4, 0].repeat(300_000)]));
    assert!(10 < keys.indexed_count_and_size().0);
    for (value, value_type, _) in keys.values.values() {
        assert_eq!(without_indexes(value, *value_type), None);
    }
}

/// Short items put many points into each leaf, and most of these changes take the direct path.
#[test]
fn single_changes_of_short_items_agree_with_plain_containers() {
    for has_tables in [false, true] {
        let mut keys = Keys { has_tables, ..Keys::default() };
        let mut list = Vec::from_iter((0..4000).map(|it| it.to_string()));
        keys.ask(&format!("RPUSH l {}", list.join(" ")));
        let mut scores = BTreeMap::from_iter(list.iter().cloned().zip(0..));
        keys.ask(&format!(
            "ZADD z{}",
            String::from_iter(list.iter().map(|it| format!(" {it} {it}")))
        ));

        for step in 0..3000 {
            let at = keys.below(list.len());
            let member = keys.below(5000).to_string();
            let score = keys.below(4000);
            let (line, ()) = match keys.below(8) {
                0 => (format!("LPUSH l {member}"), list.insert(0, member.clone())),
                1 => ("LPOP l".to_owned(), drop(list.remove(0))),
                2 => ("RPOPLPUSH l l".to_owned(), list.rotate_right(1)),
                3 => (format!("LSET l {at} {member}"), list[at] = member.clone()),
                4 | 5 => (format!("ZREM z {member}"), _ = scores.remove(&member)),
                _ => (format!("ZADD z {score} {member}"), _ = scores.insert(member.clone(), score)),
            };
            assert!(!keys.ask(&line).is_error(), "{step}: {line}");

            let at = keys.below(list.len());
            assert_eq!(keys.ask(&format!("LINDEX l {at}")), Reply::bulk(&list[at]), "{step}");
            if step % 10 == 0 {
                let rank = scores.get(&member).map(|score| {
                    scores.iter().filter(|other| (other.1, other.0) < (score, &member)).count()
                });
                let expected = rank.map_or(Reply::Null, |rank| Reply::Integer(rank as i64));
                assert_eq!(keys.ask(&format!("ZRANK z {member}")), expected, "{step}");
            }
        }
        assert!(keys.ask("LRANGE l 0 -1") == bulks(&list));
    }
}
