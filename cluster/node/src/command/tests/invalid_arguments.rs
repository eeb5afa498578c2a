//! The errors for invalid arguments of the commands on strings and keys.

use super::check;

fn assert_error(line: &str, expected: &str) {
    check("", line, &format!("(error) {expected}"));
}

#[test]
fn invalid_arguments_of_string_commands_are_refused() {
    for line in ["NX XX", "XX NX", "EX 1 PX 1", "EX 1 KEEPTTL", "KEEPTTL EX 1", "EX", "what", "1"] {
        assert_error(&format!("SET k v {line}"), "ERR syntax error");
    }
    for line in ["EX 0", "EX -1", "PX 0", "EXAT 0", "EX 9223372036854775807"] {
        assert_error(&format!("SET k v {line}"), "ERR invalid expire time in 'set' command");
    }
    assert_error("SET k v PX 9223372036854775807", "ERR invalid expire time in 'set' command");
    assert_error("SET k v EX a", "ERR value is not an integer or out of range");
    assert_error("SET k v EX 1.5", "ERR value is not an integer or out of range");
    assert_error("SETEX k 0 v", "ERR invalid expire time in 'setex' command");
    assert_error("PSETEX k -1 v", "ERR invalid expire time in 'psetex' command");
    assert_error("SET k", "ERR wrong number of arguments for 'set' command");
    for line in ["SET k v EX 1 EX", "GETEX k EX 1 EX", "MEMORY USAGE k SAMPLES 0 SAMPLES"] {
        assert_error(line, "ERR syntax error");
    }
    assert_error("DECRBY k -9223372036854775808", "ERR decrement would overflow");
    assert_error("INCRBY k 9223372036854775808", "ERR value is not an integer or out of range");
    assert_error("INCRBYFLOAT k inf", "ERR value is not a valid float");
    assert_error("GETEX k EX 1 PX 1", "ERR syntax error");
    assert_error("GETEX k PERSIST x", "ERR syntax error");
    assert_error("GETEX k EX -1", "ERR invalid expire time in 'getex' command");
    assert_error("SETRANGE k -1 v", "ERR offset is out of range");
    assert_error("MSET a 1 b", "ERR wrong number of arguments for 'mset' command");
    assert_error("MSETNX a 1 b", "ERR wrong number of arguments for 'msetnx' command");
    assert_error("get", "ERR wrong number of arguments for 'get' command");
    assert_error("GET a b", "ERR wrong number of arguments for 'get' command");
}

#[test]
fn invalid_arguments_of_key_commands_are_refused() {
    assert_error("FLUSHALL now", "ERR syntax error");
    assert_error("EXPIRE k 9223372036854775807", "ERR invalid expire time in 'expire' command");
    assert_error(
        "EXPIREAT k -9223372036854775807",
        "ERR invalid expire time in 'expireat' command",
    );
    assert_error("EXPIRE k x", "ERR value is not an integer or out of range");
    assert_error("EXPIRE k 1 what", "ERR Unsupported option what");
    assert_error(
        "EXPIRE k 1 NX XX",
        "ERR NX and XX, GT or LT options at the same time are not compatible",
    );
    assert_error("EXPIRE k 1 GT LT", "ERR GT and LT options at the same time are not compatible");
    assert_error("SCAN x", "ERR invalid cursor");
    let long = "p".repeat(1025);
    let pattern_error = "ERR a pattern is 1025 bytes, at most 1024 are allowed";
    assert_error(&format!("SCAN 0 MATCH {long}"), pattern_error);
    assert_error(&format!("KEYS {long}"), pattern_error);
    assert_error("SCAN -1", "ERR invalid cursor");
    assert_error("SCAN 0 COUNT 0", "ERR syntax error");
    assert_error("SCAN 0 COUNT x", "ERR value is not an integer or out of range");
    assert_error("SCAN 0 COUNT", "ERR syntax error");
    assert_error("COPY a b DB", "ERR syntax error");
    let long = "k".repeat(4097);
    let error = "ERR a key is 4097 bytes, at most 4096 are allowed";
    for line in ["GET _", "DEL a _", "MSET a 1 _ 2", "RENAME a _", "OBJECT FREQ _"] {
        assert_error(&line.replace('_', &long), error);
    }
}

#[test]
fn invalid_arguments_of_keyrange_are_refused() {
    assert_error("KEYRANGE -", "ERR wrong number of arguments for 'keyrange' command");
    assert_error("KEYRANGE a b", "ERR min or max not valid string range item");
    assert_error("KEYRANGE - \"\"", "ERR min or max not valid string range item");
    let bounds_error = "ERR invalid range: min cannot be `+` and max cannot be `-`, even with REV";
    assert_error("KEYRANGE + - REV", bounds_error);
    assert_error("KEYRANGE - -", bounds_error);
    let count = "ERR COUNT must be between 1 and 10000: to get more, continue from the \
                 last key with `(key`";
    assert_error("KEYRANGE - + COUNT 0", count);
    assert_error("KEYRANGE - + COUNT 10001", count);
    assert_error("KEYRANGE - + COUNT x", "ERR value is not an integer or out of range");
    assert_error("KEYRANGE - + COUNT", "ERR syntax error");
    assert_error("KEYRANGE - + LIMIT 0 1", "ERR syntax error");
    let long = format!("KEYRANGE [{} +", "k".repeat(4097));
    assert_error(&long, "ERR a key is 4097 bytes, at most 4096 are allowed");
}
