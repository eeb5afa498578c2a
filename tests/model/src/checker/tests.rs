use super::*;
use crate::Interval;

/// Runs lines of the form `COMMAND -> reply`, 10 ms apart, and returns the index of the first one
/// that the checker rejects. Each command takes 2 ms.
fn first_mismatch(lines: &[&str]) -> Option<usize> {
    let mut checker = Checker::new(Server::Evenkeel, b"");
    (0..lines.len()).find(|index| {
        let (command, reply) = lines[*index].split_once(" -> ").unwrap();
        let command = text::parse(command).unwrap().remove(0);
        let earliest_ms = 1_000_000 + 10 * *index as i64;
        let time = Time { now: Interval { earliest_ms, latest_ms: earliest_ms + 2 }, skew_ms: 0 };
        match reply {
            "unknown" => checker.record_unknown(&command),
            "refused" => checker.record_refusal(&command),
            "disconnect" => checker.record_disconnect(&[command]),
            _ => return checker.check(&command, &parse_reply(reply), time).is_err(),
        }
        false
    })
}

fn parse_reply(text: &str) -> Reply {
    match text.split_at(1) {
        ("+", rest) => Reply::Simple(rest.to_owned()),
        ("-", rest) => Reply::Error(rest.to_owned()),
        (":", rest) => Reply::Integer(rest.parse().unwrap()),
        ("$", rest) => Reply::Bulk(rest.into()),
        ("*", rest) => Reply::Array(rest.split_whitespace().map(parse_reply).collect()),
        _ => Reply::Null,
    }
}

/// Asserts that after `before`, the checker accepts exactly the `allowed` replies to `command`.
#[track_caller]
fn assert_replies(before: &[&str], command: &str, allowed: &[&str], wrong: &[&str]) {
    for reply in allowed.iter().chain(wrong) {
        let last = format!("{command} -> {reply}");
        let expected = wrong.contains(reply).then_some(before.len());
        assert_eq!(first_mismatch(&[before, &[&last]].concat()), expected, "{last}");
    }
}

#[test]
fn an_ignored_option_is_a_mismatch() {
    assert_replies(&["SET a 1 -> +OK"], "SET a 2 NX", &["_"], &["+OK"]);
    assert_replies(&["SET a 1 PXAT 5000000 -> +OK"], "PEXPIREAT a 5000000 GT", &[":0"], &[":1"]);
    assert_replies(&[], "SET a 1 NX XX", &["-ERR syntax error"], &["+OK", "-OOM full"]);
}

#[test]
fn a_ttl_follows_its_value_to_another_key() {
    let before = ["SET a 1 PX 500 -> +OK", "RENAME a b -> +OK", "COPY b c -> :1"];
    assert_replies(&before, "PTTL c", &[":468", ":472"], &[":-1", ":467", ":473"]);
}

#[test]
fn a_key_expires_within_its_interval_and_stays_absent() {
    assert_replies(&["SET a 1 PX 13 -> +OK"], "GET a", &["$1"], &["_"]);
    assert_replies(&["SET a 1 PX 10 -> +OK"], "GET a", &["$1", "_"], &["$2"]);
    assert_replies(&["SET a 1 PX 8 -> +OK"], "GET a", &["_"], &["$1"]);
}

#[test]
fn exec_must_abort_after_a_change_that_restores_the_value() {
    let came_and_went = ["WATCH a -> +OK", "SET a 1 -> +OK", "DEL a -> :1", "MULTI -> +OK"];
    assert_replies(&came_and_went, "EXEC", &["_"], &["*"]);
    let rewritten = ["SET a 1 -> +OK", "WATCH a -> +OK", "SET a 1 -> +OK", "MULTI -> +OK"];
    assert_replies(&rewritten, "EXEC", &["_"], &["*"]);
    let expired = ["SET a 1 PX 15 -> +OK", "WATCH a -> +OK", "MULTI -> +OK"];
    assert_replies(&expired, "EXEC", &["_"], &["*"]);
}

#[test]
fn exec_must_not_abort_if_a_present_key_is_unchanged() {
    let before = ["SET a 1 -> +OK", "WATCH a -> +OK", "SETNX a 2 -> :0", "MULTI -> +OK"];
    assert_replies(&before, "EXEC", &["*"], &["_"]);
}

#[test]
fn exec_is_rejected_after_a_refused_watch() {
    assert_replies(&["WATCH a -> refused", "MULTI -> +OK"], "EXEC", &["-EXECABORT"], &["*", "_"]);
}

#[test]
fn order_matters_in_mget_but_not_in_keys() {
    let before = ["MSET a 1 b 2 -> +OK"];
    assert_replies(&before, "MGET a b", &["*$1 $2"], &["*$2 $1", "*$1"]);
    assert_replies(&before, "KEYS *", &["*$a $b", "*$b $a"], &["*$a", "*$a $b $b", "*$a $b $c"]);
}

#[test]
fn an_expired_key_is_not_listed() {
    assert_replies(&["SET a 1 PX 1 -> +OK"], "KEYS *", &["*"], &["*$a"]);
}

#[test]
fn a_refused_write_must_have_no_effect() {
    assert_replies(&["SET a 1 -> refused"], "GET a", &["_"], &["$1"]);
}

#[test]
fn an_unknown_write_may_take_effect_at_any_later_time() {
    let before = ["SET b 2 -> +OK", "SET a 1 -> unknown", "GET a -> _"];
    assert_replies(&before, "GET a", &["_", "$1"], &[]);
    assert_replies(&before, "KEYS *", &["*$b", "*$a $b"], &["*$a"]);
    assert_replies(&before, "GET b", &["$2"], &["_"]);
    assert_replies(&[&before[..], &["RENAME a b -> +OK"]].concat(), "GET b", &["$1"], &[]);
}

#[test]
fn an_unknown_exec_affects_only_the_keys_that_it_writes() {
    for end in ["EXEC -> unknown", "EXEC -> disconnect"] {
        let before = ["MULTI -> +OK", "SET a 1 -> +QUEUED", "GET b -> +QUEUED", end];
        assert_replies(&before, "GET a", &["_", "$1"], &[]);
        assert_replies(&before, "GET b", &["_"], &["$1", "+QUEUED"]);
    }
}

#[test]
fn an_inexact_float_sum_keeps_the_digits_of_the_server() {
    let before = ["SET a 0.1 -> +OK"];
    let close = ["$0.3", "$0.30000000000000004"];
    assert_replies(&before, "INCRBYFLOAT a 0.2", &close, &["$0.3001"]);
    assert_replies(&[before[0], "INCRBYFLOAT a 0.2 -> $0.3"], "GET a", &close[..1], &close[1..]);
    assert_replies(&[], "INCRBYFLOAT a 2.50", &["$2.5"], &["$2.50"]);
}

#[test]
fn a_key_has_one_type_until_it_is_replaced_or_empty() {
    let push = "RPUSH a x -> :1";
    assert_replies(&[push], "GET a", &["-WRONGTYPE"], &["_", "-ERR"]);
    assert_replies(&[push], "HINCRBY a f one", &["-WRONGTYPE", "-ERR"], &[":1"]);
    assert_replies(&[push], "LRANGE a 0 one", &["-ERR"], &["-WRONGTYPE"]);
    assert_replies(&[push], "MGET a", &["*_"], &["-WRONGTYPE"]);
    assert_replies(&[push, "SET a 1 -> +OK"], "TYPE a", &["+string"], &["+list"]);
    assert_replies(&[push, "LPOP a -> $x"], "TYPE a", &["+none"], &["+list"]);
}

#[test]
fn fields_come_in_any_order_but_with_their_values() {
    let wrong = ["*$f $2 $g $1", "*$f $1", "*$f $1 $f $1", "*$f $1 $g"];
    assert_replies(&["HSET a f 1 g 2 -> :2"], "HGETALL a", &["*$g $2 $f $1"], &wrong);
}

#[test]
fn a_random_command_may_return_any_members() {
    let add = "SADD a x y z -> :3";
    assert_replies(&[add], "SRANDMEMBER a 2", &["*$z $x"], &["*$x $x", "*$x", "*$x $w"]);
    assert_replies(&[add], "SRANDMEMBER a -2", &["*$x $x"], &["*$x", "*$x $w"]);
    assert_replies(&[add, "SPOP a 2 -> *$z $x"], "SPOP a", &["$y"], &["$x", "_"]);
}

#[test]
fn a_lexicographic_range_is_checked_only_if_all_scores_are_equal() {
    let remove = "ZREMRANGEBYLEX a - [x -> :1";
    assert_replies(&["ZADD a 1 x 1 y -> :2", remove], "ZRANGE a 0 -1", &["*$y"], &["*$x"]);
    assert_replies(&["ZADD a 2 x 1 y -> :2", remove], "ZRANGE a 0 -1", &["*$y", "*$x"], &[]);
}

#[test]
fn an_unknown_write_affects_all_of_its_counted_keys() {
    let before = ["RPUSH b x -> :1", "LMPOP 2 a b LEFT -> unknown"];
    assert_replies(&before, "LLEN b", &[":0", ":1"], &[]);
    assert_replies(&before, "LLEN LEFT", &[":0"], &[":1"]);
}

#[test]
fn approximate_trimming_removes_hundreds_of_entries_or_all() {
    let adds: Vec<_> = (1..=120).map(|ms| format!("XADD a {ms} f v -> ${ms}-0")).collect();
    let before: Vec<_> = adds.iter().map(String::as_str).collect();
    assert_replies(&before, "XTRIM a MAXLEN ~ 5", &[":100"], &[":0", ":115"]);
    assert_replies(&before, "XTRIM a MAXLEN ~ 0", &[":120"], &[":100"]);
    assert_replies(&before, "XTRIM a MAXLEN ~ 0 LIMIT 99", &[":0"], &[":99"]);
}

#[test]
fn watch_must_notice_a_change_of_entries_but_not_of_groups() {
    let after = |write| ["XADD a 1 f v -> $1-0", "WATCH a -> +OK", write, "MULTI -> +OK"];
    assert_replies(&after("XDEL a 1 -> :1"), "EXEC", &["_"], &["*"]);
    assert_replies(&after("XDEL a 2 -> :0"), "EXEC", &["*"], &["_"]);
    assert_replies(&after("XGROUP CREATE a g 0 -> +OK"), "EXEC", &["_", "*"], &[]);
}
