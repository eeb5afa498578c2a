use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::arguments::Arguments;
use crate::reply::Protocol;
use crate::resp::{self, Parse};
use crate::table::{self, COMMANDS};

/// Parses `line` as an inline command and passes the result to `check`.
fn with_parsed<T>(line: &str, check: impl FnOnce(Result<Command<'_>, CommandError>) -> T) -> T {
    let line = format!("{line}\n");
    match resp::parse(line.as_bytes(), &resp::Limits::DEFAULT) {
        Parse::Command { arguments, .. } => {
            // An owned copy parses to the same command.
            let owned = OwnedCommand::new(&arguments);
            assert_eq!(parse(&owned.arguments()), parse(&arguments));
            check(parse(&arguments))
        }
        other => panic!("{line:?}: {other:?}"),
    }
}

fn assert_parses(line: &str, expected: Command<'_>) {
    with_parsed(line, |command| assert_eq!(command, Ok(expected), "{line:?}"));
}

/// Compares the `Debug` output, for commands that contain a `List`.
fn assert_debug(line: &str, expected: &str) {
    let show = |command: Result<Command<'_>, CommandError>| format!("{:?}", command.expect(line));
    assert_eq!(with_parsed(line, show), expected, "{line:?}");
}

fn assert_error(line: &str, expected: &str) {
    let error_text =
        |command: Result<Command<'_>, CommandError>| command.expect_err(line).to_string();
    assert_eq!(with_parsed(line, error_text), expected, "{line:?}");
}

const KEY: &[u8] = b"k";

fn set(condition: Option<SetCondition>, get: bool, expiry: Expiry) -> Command<'static> {
    Command::Set { key: KEY, value: b"v", options: SetOptions { condition, get, expiry } }
}

fn expire(deadline: Deadline, condition: Option<ExpireCondition>) -> Command<'static> {
    Command::Expire { key: KEY, deadline, condition }
}

#[test]
fn parses_set_options_like_redis() {
    let absent = Some(SetCondition::Absent);
    let present = Some(SetCondition::Present);
    let in_10_s = Expiry::At(Deadline::InMs(10_000));
    assert_parses("SET k v", set(None, false, Expiry::Clear));
    assert_parses("set k v nx", set(absent, false, Expiry::Clear));
    assert_parses("SET k v XX GET KEEPTTL", set(present, true, Expiry::Keep));
    assert_parses("SET k v NX GET", set(absent, true, Expiry::Clear));
    assert_parses("SET k v ex 10", set(None, false, in_10_s));
    assert_parses("SET k v GET PX 10000 NX", set(absent, true, in_10_s));
    assert_parses("SET k v EXAT 5", set(None, false, Expiry::At(Deadline::AtMs(5000))));
    assert_parses("SET k v PXAT 5", set(None, false, Expiry::At(Deadline::AtMs(5))));
    assert_parses("SETEX k 10 v", set(None, false, in_10_s));
    assert_parses("PSETEX k 10000 v", set(None, false, in_10_s));
    assert_parses("GETSET k v", set(None, true, Expiry::Clear));
    assert_parses("SETNX k v", Command::SetNx { key: KEY, value: b"v" });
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
}

#[test]
fn the_last_value_of_a_repeated_option_counts() {
    let expiry = Expiry::At(Deadline::InMs(2_000));
    let options = SetOptions { expiry, get: true, condition: None };
    assert_parses("SET k v EX 0 GET ex 2", Command::Set { key: KEY, value: b"v", options });
    assert_parses("GETEX k EX 1 ex 2", Command::GetEx { key: KEY, expiry });
    assert_parses("GETEX k PERSIST PERSIST", Command::GetEx { key: KEY, expiry: Expiry::Clear });
    assert_parses("MEMORY USAGE k SAMPLES 0 SAMPLES 5", Command::MemoryUsage { key: KEY });
    for line in ["SET k v EX 1 EX", "GETEX k EX 1 EX", "MEMORY USAGE k SAMPLES 0 SAMPLES"] {
        assert_error(line, "ERR syntax error");
    }
}

#[test]
fn parses_string_commands() {
    assert_parses("gEt k", Command::Get { key: KEY });
    assert_parses("GET \"\"", Command::Get { key: b"" });
    assert_parses("INCR k", Command::IncrBy { key: KEY, delta: 1 });
    assert_parses("DECR k", Command::IncrBy { key: KEY, delta: -1 });
    assert_parses("INCRBY k -9223372036854775808", Command::IncrBy { key: KEY, delta: i64::MIN });
    assert_parses("DECRBY k 5", Command::IncrBy { key: KEY, delta: -5 });
    assert_parses("INCRBYFLOAT k 5.0e3", Command::IncrByFloat { key: KEY, delta: b"5.0e3" });
    assert_parses("GETEX k", Command::GetEx { key: KEY, expiry: Expiry::Keep });
    assert_parses("GETEX k PERSIST", Command::GetEx { key: KEY, expiry: Expiry::Clear });
    let expiry = Expiry::At(Deadline::InMs(1000));
    assert_parses("GETEX k EX 1", Command::GetEx { key: KEY, expiry });
    assert_parses("SUBSTR k 0 -1", Command::GetRange { key: KEY, start: 0, end: -1 });
    assert_parses("SETRANGE k 7 v", Command::SetRange { key: KEY, offset: 7, value: b"v" });
    assert_debug("MGET a b", r#"MGet { keys: ["a", "b"] }"#);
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
    with_parsed("MSET a 1 b 2 a 3", |command| {
        let Ok(Command::MSet { pairs }) = command else { panic!("{command:?}") };
        let pairs: Vec<_> = pairs.iter().collect();
        assert_eq!(pairs, [(&b"a"[..], &b"1"[..]), (b"b", b"2"), (b"a", b"3")]);
    });
}

#[test]
fn parses_key_commands() {
    use ExpireCondition::{Absent, Earlier, Later, Present, PresentEarlier};
    assert_parses("EXPIRE k 10", expire(Deadline::InMs(10_000), None));
    assert_parses("PEXPIRE k -5 NX", expire(Deadline::InMs(-5), Some(Absent)));
    assert_parses("EXPIREAT k 10 xx", expire(Deadline::AtMs(10_000), Some(Present)));
    assert_parses("PEXPIREAT k 0 GT", expire(Deadline::AtMs(0), Some(Later)));
    assert_parses("EXPIRE k 1 XX GT", expire(Deadline::InMs(1000), Some(Later)));
    assert_parses("EXPIRE k 1 LT", expire(Deadline::InMs(1000), Some(Earlier)));
    let copy = |replace, keyspace| Command::Copy { from: b"a", to: b"b", replace, keyspace };
    assert_parses("COPY a b REPLACE", copy(true, None));
    assert_parses("COPY a b DB 1", copy(false, Some(1)));
    let scan = Command::Scan { cursor: 0, pattern: None, count: 10, kind: None };
    assert_parses("SCAN 0", scan);
    let cursor = u64::MAX;
    let pattern = Some(&b"a*"[..]);
    let kind = Some(&b"string"[..]);
    let scan = Command::Scan { cursor, pattern, count: 7, kind };
    assert_parses("SCAN 18446744073709551615 MATCH a* COUNT 7 TYPE string", scan);
    assert_parses("OBJECT freq k", Command::Object { question: ObjectQuery::Frequency, key: KEY });
    assert_parses("MEMORY USAGE k SAMPLES 5", Command::MemoryUsage { key: KEY });
    assert_parses("WAIT 1 0", Command::Wait { replica_count: 1, timeout_ms: 0 });
    assert_debug("UNLINK a b", r#"Del { keys: ["a", "b"] }"#);
    assert_debug("WATCH a b", r#"Watch { keys: ["a", "b"] }"#);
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
    assert_parses("EXPIRE k 1 XX LT", expire(Deadline::InMs(1000), Some(PresentEarlier)));
    assert_error("EXPIRE k 1 GT LT", "ERR GT and LT options at the same time are not compatible");
    assert_error("SCAN x", "ERR invalid cursor");
    let long = "p".repeat(1025);
    let pattern_error = "ERR a pattern is 1025 bytes, at most 1024 are allowed";
    assert_error(&format!("COMMAND LIST FILTERBY PATTERN {}", "x".repeat(1025)), pattern_error);
    assert_error(&format!("CONFIG GET {} {}", "x".repeat(1000), "x".repeat(25)), pattern_error);
    assert_error(&format!("SCAN 0 MATCH {long}"), pattern_error);
    assert_error(&format!("KEYS {long}"), pattern_error);
    assert_error("SCAN -1", "ERR invalid cursor");
    assert_error("SCAN 0 COUNT 0", "ERR syntax error");
    assert_error("SCAN 0 COUNT x", "ERR value is not an integer or out of range");
    assert_error("SCAN 0 COUNT", "ERR syntax error");
    assert_error("COPY a b DB", "ERR syntax error");
    assert_error("WAIT 1 -1", "ERR timeout is negative");
    let long = "k".repeat(4097);
    let error = "ERR a key is 4097 bytes, at most 4096 are allowed";
    for line in ["GET _", "DEL a _", "MSET a 1 _ 2", "RENAME a _", "OBJECT FREQ _", "WATCH a _"] {
        assert_error(&line.replace('_', &long), error);
    }
}

#[test]
fn parses_keyrange() {
    let all = KeyRange {
        min: Bound::Unbounded,
        max: Bound::Unbounded,
        reverse: false,
        count: 1000,
        with_values: false,
    };
    assert_parses("KEYRANGE - +", Command::KeyRange(all));
    let range = KeyRange { min: Bound::Included(b"a"), max: Bound::Excluded(b"(b"), ..all };
    assert_parses("keyrange [a ((b", Command::KeyRange(range));
    let page =
        KeyRange { min: Bound::Excluded(b""), reverse: true, count: 7, with_values: true, ..all };
    assert_parses("KEYRANGE ( + rev COUNT 7 WithValues", Command::KeyRange(page));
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

#[test]
fn parses_connection_commands() {
    assert_parses("PING", Command::Ping { message: None });
    assert_parses("ping \"a b\"", Command::Ping { message: Some(b"a b") });
    assert_parses("HELLO", Command::Hello(Hello::default()));
    let auth = Some((&b"u"[..], &b"p"[..]));
    let hello = Hello { protocol: Some(Protocol::Resp3), auth, name: Some(b"n") };
    assert_parses("hello 3 auth u p setname n", Command::Hello(hello));
    assert_parses("AUTH p", Command::Auth { user: b"default", password: b"p" });
    assert_parses("AUTH u p", Command::Auth { user: b"u", password: b"p" });
    assert_parses("SELECT 1", Command::Select { index: 1 });
    assert_parses("CLIENT ID", Command::Client(ClientCommand::Id));
    assert_parses("client list type normal", Command::Client(ClientCommand::List));
    assert_parses("CLIENT SETNAME \"\"", Command::Client(ClientCommand::SetName { name: b"" }));
    let attribute = ClientAttribute::LibraryVersion;
    let value = &b"1.0"[..];
    let info = ClientCommand::SetInfo { attribute, value };
    assert_parses("CLIENT SETINFO lib-ver 1.0", Command::Client(info));
    let filter = KillFilter::AddressOnly(b"a:1");
    assert_parses("CLIENT KILL a:1", Command::Client(ClientCommand::Kill { filter }));
    let address = Some(&b"a:1"[..]);
    let id = Some(7);
    let local_address = None;
    let user = None;
    let filter = KillFilter::All { id, address, local_address, user, skip_me: false };
    let kill = Command::Client(ClientCommand::Kill { filter });
    assert_parses("CLIENT KILL ID 7 ADDR a:1 SKIPME no", kill);
    assert_parses("CLIENT HELP", Command::Help { command: "client" });
    assert_error("PING a b", "ERR wrong number of arguments for 'ping' command");
    assert_error("HELLO 4", "NOPROTO unsupported protocol version");
    assert_error("HELLO x", "ERR Protocol version is not an integer or out of range");
    assert_error("HELLO 3 AUTH u", "ERR Syntax error in HELLO option 'AUTH'");
    assert_error("HELLO 3 what", "ERR Syntax error in HELLO option 'what'");
    assert_error("AUTH a b c", "ERR syntax error");
    assert_error("CLIENT", "ERR wrong number of arguments for 'client' command");
    assert_error("CLIENT SETNAME", "ERR wrong number of arguments for 'client|setname' command");
    assert_error("CLIENT TRACKING on", "ERR unknown subcommand 'TRACKING'. Try CLIENT HELP.");
    assert_error(
        "CLIENT SETNAME \"a b\"",
        "ERR Client names cannot contain spaces, newlines or special characters.",
    );
    assert_error("CLIENT SETINFO lib x", "ERR Unrecognized option 'lib'");
    assert_error("CLIENT KILL ID 0 SKIPME no", "ERR client-id should be greater than 0");
    assert_error("CLIENT KILL ID 1 SKIPME", "ERR syntax error");
}

#[test]
fn parses_server_commands() {
    assert_debug("INFO server all", r#"Info { sections: ["server", "all"] }"#);
    assert_debug("COMMAND", "Command(All)");
    assert_debug("command docs get", r#"Command(Docs { names: ["get"] })"#);
    assert_debug("CONFIG GET a b", r#"Config(Get { patterns: ["a", "b"] })"#);
    assert_debug("CONFIG SET a 1", r#"Config(Set { pairs: Pairs { list: ["a", "1"] } })"#);
    assert_debug("LATENCY RESET", "Latency(Reset { events: [] })");
    assert_parses("FLUSHALL async", Command::FlushAll);
    assert_parses("CLUSTER KEYSLOT k", Command::Cluster(ClusterCommand::KeySlot { key: KEY }));
    let keys = ClusterCommand::GetKeysInSlot { slot: 16_383, count: 5 };
    assert_parses("CLUSTER GETKEYSINSLOT 16383 5", Command::Cluster(keys));
    assert_parses("SLOWLOG GET", Command::SlowLog(SlowLogCommand::Get { count: 10 }));
    assert_parses("SLOWLOG GET -1", Command::SlowLog(SlowLogCommand::Get { count: -1 }));
    assert_parses("DEBUG SLEEP 0.5", Command::DebugSleep { ms: 500 });
    assert_parses("ACL CAT", Command::Acl(AclCommand::Cat { category: None }));
    assert_parses("CONFIG HELP", Command::Help { command: "config" });
    assert_error("FLUSHALL now", "ERR syntax error");
    assert_error("CLUSTER", "ERR wrong number of arguments for 'cluster' command");
    assert_error("CLUSTER MEET a 1", "ERR unknown subcommand 'MEET'. Try CLUSTER HELP.");
    assert_error("CLUSTER COUNTKEYSINSLOT 16384", "ERR Invalid slot");
    assert_error("CLUSTER GETKEYSINSLOT 0 -1", "ERR Invalid slot or number of keys");
    let count = "ERR wrong number of arguments for 'evenkeel|transfer' command";
    assert_error("EVENKEEL TRANSFER 0 a b", count);
    let next = "Evenkeel(Snapshot(Next { token: [97], index: 7 }))";
    assert_debug("EVENKEEL SNAPSHOT next a 7", next);
    let begin = EvenkeelCommand::Snapshot(SnapshotCommand::Begin { shard: 9 });
    assert_parses("EVENKEEL SNAPSHOT BEGIN 9", Command::Evenkeel(begin));
    let end = EvenkeelCommand::Snapshot(SnapshotCommand::End { token: KEY });
    assert_parses("EVENKEEL SNAPSHOT END k", Command::Evenkeel(end));
    assert_error("EVENKEEL SNAPSHOT NEXT a -1", "ERR snapshot part index must not be negative");
    assert_error("EVENKEEL SNAPSHOT BEGIN all", "ERR invalid shard number: see EVENKEEL SHARDS");
    assert_error(
        "EVENKEEL SNAPSHOT END",
        "ERR wrong number of arguments for 'evenkeel|snapshot' command",
    );
    assert_error("EVENKEEL SNAPSHOT STOP a", "ERR syntax error");
    assert_parses("EVENKEEL SCRUB", Command::Evenkeel(EvenkeelCommand::Scrub { begin: true }));
    assert_parses(
        "EVENKEEL SCRUB Status",
        Command::Evenkeel(EvenkeelCommand::Scrub { begin: false }),
    );
    assert_error("EVENKEEL SCRUB STOP", "ERR syntax error");
    assert_error("CONFIG SET a 1 b", "ERR wrong number of arguments for 'config|set' command");
    assert_error("SLOWLOG GET -2", "ERR count should be greater than or equal to -1");
    assert_error("DEBUG SLEEP -1", "ERR sleep duration must be between 0 and 3600 seconds");
    assert_error("ACL CAT a b", "ERR wrong number of arguments for 'acl|cat' command");
    assert_error("MODULE", "ERR wrong number of arguments for 'module' command");
}

#[test]
fn unknown_command_error_quotes_name_and_arguments() {
    assert_error("foo a b", "ERR unknown command 'foo', with args beginning with: 'a' 'b' ");
    assert_error("foo", "ERR unknown command 'foo', with args beginning with: ");
    assert_error(
        "\"\\r\\n\\xff\" a",
        "ERR unknown command '  \u{fffd}', with args beginning with: 'a' ",
    );
    let name = "f".repeat(1000);
    let argument = "a".repeat(1000);
    let short_name = "f".repeat(128);
    let short_argument = "a".repeat(128);
    let error = format!("'{short_name}', with args beginning with: '{short_argument}' ");
    assert_error(&format!("{name} {argument} b"), &format!("ERR unknown command {error}"));
    let nothing = Arguments::from_slices(&[]);
    assert!(matches!(parse(&nothing), Err(CommandError::Unknown { .. })));
}

#[test]
fn expiry_conversion_does_not_overflow() {
    for (deadline, expected) in [
        (Deadline::InMs(5), 1005),
        (Deadline::InMs(-5), 995),
        (Deadline::InMs(-1000), 1),
        (Deadline::InMs(i64::MIN), 1),
        (Deadline::AtMs(7), 7),
        (Deadline::AtMs(0), 1),
        (Deadline::AtMs(-7), 1),
        (Deadline::AtMs(i64::MAX), i64::MAX as u64),
    ] {
        assert_eq!(deadline.at_ms(1000), expected, "{deadline:?}");
    }
}

/// Parses every table entry with a range of argument counts, to check that no parser lacks a match
/// arm.
#[test]
fn every_table_entry_has_a_parser() {
    let words = ["1", "2", "3", "4", "5", "6"];
    let all = COMMANDS.iter().flat_map(|info| core::iter::once(info).chain(info.subcommands));
    for info in all {
        for count in 0..=words.len() {
            let names = info.name.split('|');
            let arguments: Vec<&[u8]> =
                names.chain(words.into_iter().take(count)).map(str::as_bytes).collect();
            let arguments = Arguments::from_slices(&arguments);
            let takes = info.takes(arguments.count()) && info.subcommands.is_empty();
            let wrong = match parse(&arguments) {
                Err(CommandError::ArgumentCount { name }) => name == info.name,
                Err(CommandError::UnknownSubcommand { .. }) => !info.subcommands.is_empty(),
                _ => false,
            };
            // A parser may be stricter about the argument count than the table, but never more
            // lenient.
            assert!(takes || wrong || info.name == "command", "{} {count}", info.name);
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_arguments_yield_a_command_or_a_short_error(
        name in prop_oneof![
            prop::sample::select(COMMANDS.iter().map(|info| info.name.to_string()).collect::<Vec<_>>()),
            "[a-z]{0,12}",
        ],
        words in proptest::collection::vec(
            prop_oneof![
                prop::sample::select(["EX", "px", "NX", "XX", "GET", "MATCH", "COUNT", "AUTH", "ID"]
                    .map(String::from).to_vec()),
                prop::sample::select(COMMANDS.iter().flat_map(|info| info.subcommands)
                    .map(|info| String::from(info.name.rsplit('|').next().unwrap_or_default()))
                    .collect::<Vec<_>>()),
                any::<i64>().prop_map(|number| number.to_string()),
                ".{0,5}",
            ],
            0..8,
        ),
    ) {
        let mut arguments: Vec<&[u8]> = [name.as_bytes()].to_vec();
        arguments.extend(words.iter().map(String::as_bytes));
        let arguments = Arguments::from_slices(&arguments);
        match parse(&arguments) {
            Ok(_) => prop_assert!(table::find(arguments.list(0)).is_some()),
            Err(error) => {
                let text = error.to_string();
                prop_assert!(text.starts_with("ERR ") || text.starts_with("NOPROTO "), "{}", text);
                prop_assert!(text.len() < 1000, "{}", text);
            }
        }
    }
}
