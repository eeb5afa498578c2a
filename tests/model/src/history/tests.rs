use super::*;
use crate::script::Form;
use crate::{Interval, text};

/// Checks lines of the form `CLIENT SENT_MS ENDED_MS COMMAND -> REPLY; ...`. A reply is a number, `OK`,
/// `QUEUED`, `nil`, a list in brackets, another word, `?` if it is unknown, or `!` if it is a refusal.
fn check(tolerance: Tolerance, lines: &[&str]) -> Verdict {
    let mut history = History::new(b"");
    for line in lines {
        let [client, sent, ended, rest] = Vec::from_iter(line.splitn(4, ' '))[..] else { panic!() };
        let [sent, ended] = [sent, ended].map(|ms| ms.parse::<i64>().unwrap());
        let exchange = |part: &str| {
            let (command, reply) = part.split_once(" -> ").unwrap();
            let command = match command.split_once(": ") {
                Some((_, inner)) => {
                    script::wrap(&text::parse(&inner.replace(',', ";")).unwrap(), Form::Undeclared)
                }
                None => text::parse(command).unwrap().remove(0),
            };
            let outcome = match reply {
                "?" => Outcome::Unknown,
                "!" => Outcome::Refused,
                _ => Outcome::Replied(reply_of(reply)),
            };
            let time = Time { now: Interval { earliest_ms: sent, latest_ms: ended }, skew_ms: 0 };
            Exchange { command, outcome, sent_ns: sent as u64, ended_ns: ended as u64, time }
        };
        history.begin(client.parse().unwrap(), rest.split("; ").map(exchange).collect());
    }
    history.check(tolerance, 1_000)
}

fn reply_of(text: &str) -> Reply {
    match text {
        "OK" | "QUEUED" => Reply::Simple(text.to_owned()),
        "nil" => Reply::Null,
        "NOGROUP" => Reply::Error("NOGROUP No such key or consumer group".to_owned()),
        _ if text.starts_with('[') => list_of(&mut text[1..text.len() - 1].split_whitespace()),
        _ => text.parse().map_or(Reply::Bulk(text.trim_matches('\'').into()), Reply::Integer),
    }
}

/// The brackets of an inner list are words of their own.
fn list_of(words: &mut std::str::SplitWhitespace<'_>) -> Reply {
    let mut elements = Vec::new();
    while let Some(word) = words.next().filter(|word| *word != "]") {
        elements.push(if word == "[" { list_of(words) } else { reply_of(word) });
    }
    Reply::Array(elements)
}

fn passes(tolerance: Tolerance, lines: &[&str]) -> bool {
    let verdict = check(tolerance, lines);
    assert_ne!(verdict, Verdict::Undecided);
    matches!(verdict, Verdict::Explained(_))
}

fn is_linearizable(lines: &[&str]) -> bool {
    passes(Tolerance::default(), lines)
}

#[test]
fn overlapping_writes_take_either_order_and_others_that_of_time() {
    assert!(is_linearizable(&["1 0 5 SET k a -> OK", "2 1 6 SET k b -> OK", "3 7 8 GET k -> a"]));
    let stale = ["1 0 1 SET k a -> OK", "2 2 6 SET k b -> OK", "3 7 8 GET k -> a"];
    let Verdict::Violated(violation) = check(Tolerance::default(), &stale) else { panic!() };
    assert_eq!(violation.claim, "`GET k` returned 'a', but the model expects 'b'");
    assert_eq!((violation.sent_ns, violation.key), (7, b"k".to_vec()));
}

#[test]
fn a_write_with_an_unknown_outcome_takes_effect_at_most_once_and_a_refused_one_never() {
    let read = |value| ["1 0 1 APPEND k a -> ?", "2 2 3 APPEND k b -> 1", value];
    assert!(is_linearizable(&read("2 4 5 GET k -> b")));
    assert!(is_linearizable(&read("2 4 5 GET k -> ba")));
    assert!(!is_linearizable(&read("2 4 5 GET k -> baa")));
    assert!(!is_linearizable(&read("2 4 5 GET k -> a")));
    assert!(!is_linearizable(&["1 0 1 SET k a -> !", "2 2 3 GET k -> a"]));
    assert!(!is_linearizable(&["1 0 1 APPEND k a -> ?; APPEND k b -> ?", "2 2 3 GET k -> ba"]));
}

#[test]
fn a_pipeline_keeps_its_order_whatever_its_keys() {
    assert!(!is_linearizable(&["1 0 9 SET k a -> OK", "2 0 9 GET k -> a; GET k -> nil"]));
    let both_miss = ["1 0 9 SET a 1 -> OK; GET b -> nil", "2 0 9 SET b 1 -> OK; GET a -> nil"];
    assert!(!is_linearizable(&both_miss));
    assert!(passes(Tolerance { orders_by_key: true, ..Tolerance::default() }, &both_miss));

    let writes_swapped =
        ["1 0 9 SET a x -> OK; SET b x -> OK", "2 1 2 GET b -> x", "2 3 4 GET a -> nil"];
    let reads_swapped =
        ["1 1 2 SET a x -> OK", "1 3 4 SET b x -> OK", "2 0 9 GET b -> x; GET a -> nil"];
    for swapped in [writes_swapped, reads_swapped] {
        assert!(!is_linearizable(&swapped));
        assert!(passes(Tolerance { separates_shards: true, ..Tolerance::default() }, &swapped));
    }
}

#[test]
fn transactions_and_scripts_are_atomic_and_so_is_an_mset_unless_shards_are_separate() {
    assert!(!is_linearizable(&[
        "1 0 9 MSET a x b x -> OK",
        "2 1 2 GET a -> x",
        "2 3 4 GET b -> nil"
    ]));
    assert!(!is_linearizable(&[
        "1 1 2 SET a x -> OK",
        "1 3 4 SET b x -> OK",
        "2 0 9 MGET a b -> [nil x]"
    ]));

    let tolerance = Tolerance { separates_shards: true, ..Tolerance::default() };
    let is_torn = |write: &str, [a, b]: [&str; 2]| {
        let reads = [format!("2 1 2 GET {a} -> x"), format!("2 3 4 GET {b} -> nil")];
        passes(tolerance, &[&format!("1 0 9 {write}"), &reads[0], &reads[1]])
    };
    assert!(is_torn("MSET a x b x -> OK", ["a", "b"]));
    assert!(!is_torn("MSET {t}a x {t}b x -> OK", ["{t}a", "{t}b"]));
    assert!(!is_torn("MULTI -> OK; MSET a x b x -> QUEUED; EXEC -> [OK]", ["a", "b"]));
    assert!(!is_torn("MULTI -> ?; MSET a x b x -> ?; EXEC -> ?", ["a", "b"]));
    assert!(!is_torn("script: SET a x, SET b x -> [OK OK]", ["a", "b"]));
}

#[test]
fn a_blocking_pop_passes_over_a_key_of_another_hash_slot_only_if_that_was_empty() {
    let is_allowed = |[a, b]: [&str; 2], pushed_ms: u64| {
        let push = format!("1 {pushed_ms} {pushed_ms} script: RPUSH {a} x, RPUSH {b} y -> [1 1]");
        let pops = [
            format!("2 2 9 BLPOP {a} {b} 1 -> [{b} y]"),
            format!("2 2 9 BLMPOP 1 2 {a} {b} LEFT -> [{b} [ y ]]"),
        ];
        pops.map(|pop| is_linearizable(&[&push, &pop]))
    };
    assert_eq!(is_allowed(["a", "b"], 5), [true; 2]);
    assert_eq!(is_allowed(["a", "b"], 1), [false; 2]);
    assert_eq!(is_allowed(["{t}a", "{t}b"], 5), [false; 2]);
}

#[test]
fn a_write_of_another_client_aborts_a_transaction_that_watches_its_key() {
    let with = |exec: &str| {
        let watcher =
            format!("1 2 9 WATCH k -> OK; GET k -> a; GET k -> b; MULTI -> OK; EXEC -> {exec}");
        is_linearizable(&["2 0 1 SET k a -> OK", &watcher, "2 3 4 SET k b -> OK"])
    };
    assert!(with("nil") && !with("[]"));
}

#[test]
fn a_key_is_lost_or_returns_only_where_that_is_tolerated() {
    let lines = ["1 0 1 SET k a -> OK", "1 4 5 GET k -> nil", "1 6 7 GET k -> a"];
    let since = |ns| Tolerance { loses_keys_since: Some(ns), ..Tolerance::default() };
    assert!(!is_linearizable(&lines[..2]) && !passes(since(6), &lines[..2]));
    assert!(passes(since(3), &lines[..2]) && !passes(since(3), &lines));
    assert!(passes(Tolerance { missed_keys_return: true, ..since(3) }, &lines));
}

#[test]
fn a_field_expires_on_time_and_for_good() {
    let set = "1 0 2 HSET h f 1 g 2 -> 2; HPEXPIRE h 10 FIELDS 1 f -> [1]";
    assert!(is_linearizable(&[set, "1 9 11 HLEN h -> 2", "1 11 12 HLEN h -> 1"]));
    assert!(!is_linearizable(&[set, "1 5 6 HLEN h -> 1"]));
    assert!(!is_linearizable(&[set, "1 13 14 HLEN h -> 2"]));
    assert!(!is_linearizable(&[set, "1 10 10 HLEN h -> 1", "1 11 11 HLEN h -> 2"]));
}

#[test]
fn an_unpredictable_write_ends_the_check_of_its_keys_only() {
    let start = ["1 0 1 SADD s a b -> 2; SET k a -> OK", "1 2 3 SPOP s -> ?"];
    assert!(is_linearizable(&[start[0], start[1], "1 4 5 SCARD s -> 1"]));
    assert!(!is_linearizable(&[start[0], start[1], "1 4 5 GET k -> nil"]));
}

#[test]
fn a_listing_has_each_key_that_existed_throughout_once() {
    let with = |keys: &str| {
        let writes = ["1 0 1 SET a 1 -> OK", "1 2 9 SET b 1 -> OK", "1 10 11 SET c 1 -> OK"];
        is_linearizable(&[&writes[..], &[&format!("2 3 4 KEYS * -> [{keys}]")]].concat())
    };
    assert!(with("a") && with("a b"));
    assert!(!with("b") && !with("a c") && !with("a a"));
}

#[test]
fn the_unanswered_end_of_a_pipeline_does_not_reorder_its_beginning() {
    let pipeline = "1 0 9 MULTI -> OK; GET k -> QUEUED; EXEC -> [a]; WATCH k -> ?";
    assert!(is_linearizable(&[pipeline, "2 3 4 GET k -> nil", "2 5 6 SET k a -> OK"]));
}

#[test]
fn a_read_of_new_entries_returns_only_those_that_were_added_while_it_waited() {
    let read = |reply: &str| format!("1 2 8 XREAD BLOCK 10 STREAMS s $ -> {reply}");
    let explains = |add: &str, reply| is_linearizable(&[add, &read(reply)]);
    let entry = "[ [ s [ [ 5-0 [ f v ] ] ] ] ]";
    assert!(explains("2 3 4 XADD s 5-0 f v -> 5-0", entry));
    assert!(!explains("2 0 1 XADD s 5-0 f v -> 5-0", entry));
    assert!(!explains("2 3 4 XADD s 5-0 f other -> 5-0", entry));
    assert!(!explains("2 3 4 XADD s 6-0 f v -> 6-0", entry));
    assert!(!explains("2 3 4 XADD s 5-0 f v -> 5-0", "[]"));
}

#[test]
fn only_a_range_removal_lets_a_purge_abort_a_transaction() {
    let tolerance = Tolerance { purges_sorted_sets: true, ..Tolerance::default() };
    let may_abort_after = |removal| {
        let watch = "2 4 5 WATCH z -> OK; MULTI -> OK; ZCARD z -> QUEUED; EXEC -> nil";
        passes(tolerance, &["1 0 1 ZADD z 1 a 2 b -> 2", removal, watch])
    };
    assert!(may_abort_after("1 2 3 ZREMRANGEBYRANK z 0 0 -> 1"));
    assert!(!may_abort_after("1 2 3 ZREM z a -> 1"));
}

#[test]
fn a_write_that_changes_nothing_need_not_free_a_hash_whose_fields_have_expired() {
    let exists = |read| {
        let write = "1 0 1 HSET k f v -> 1; HPEXPIRE k 5 FIELDS 1 f -> [1]";
        is_linearizable(&[write, "1 20 21 HPERSIST k FIELDS 1 f -> [-2]", read])
    };
    assert!(exists("1 22 23 EXISTS k -> 1") && exists("1 22 23 EXISTS k -> 0"));
    assert!(!exists("1 22 23 HLEN k -> 1"));
}

#[test]
fn a_blocked_reader_keeps_its_consumer_when_another_stream_ends_the_wait() {
    let with = |options: &str, count: u32| {
        let read = format!("1 2 9 XREADGROUP GROUP g c {options}STREAMS a b > > -> NOGROUP");
        let creation = format!("2 10 11 XGROUP CREATECONSUMER a g c -> {count}");
        let groups = "1 0 1 XGROUP CREATE a g 0 MKSTREAM -> OK; XGROUP CREATE b g 0 MKSTREAM -> OK";
        is_linearizable(&[groups, &read, "2 4 5 DEL b -> 1", &creation])
    };
    assert!(with("BLOCK 0 ", 0) && with("BLOCK 0 ", 1));
    assert!(!with("", 0) && with("", 1));
}
