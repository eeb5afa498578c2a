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

/// Passes the arguments after the command's name to `check`.
fn with_arguments(line: &str, check: impl FnOnce(List<'_>)) {
    let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
    check(Arguments::from_slices(&words).list(1));
}

#[test]
fn parses_the_options_of_set() {
    let absent = Some(SetCondition::Absent);
    let in_10_s = Expiry::At(Deadline::InMs(10_000));
    for (line, condition, get, expiry) in [
        ("SET k v", None, false, Expiry::Clear),
        ("set k v nx", absent, false, Expiry::Clear),
        ("SET k v XX GET KEEPTTL", Some(SetCondition::Present), true, Expiry::Keep),
        ("SET k v GET PX 10000 NX", absent, true, in_10_s),
        ("SET k v EXAT 5", None, false, Expiry::At(Deadline::AtMs(5000))),
        ("SET k v PXAT 5", None, false, Expiry::At(Deadline::AtMs(5))),
        ("SET k v EX 0 GET ex 10", None, true, in_10_s),
    ] {
        let expected = Ok(SetOptions { condition, get, expiry });
        with_arguments(line, |it| assert_eq!(options::set(it), expected, "{line}"));
    }
}

#[test]
fn parses_the_options_of_getex_and_expire() {
    use ExpireCondition::{Absent, Earlier, Later, Present, PresentEarlier};
    for (line, expiry) in [
        ("GETEX k", Expiry::Keep),
        ("GETEX k PERSIST PERSIST", Expiry::Clear),
        ("GETEX k EX 1 ex 2", Expiry::At(Deadline::InMs(2000))),
    ] {
        with_arguments(line, |it| assert_eq!(options::get_ex(it), Ok(expiry), "{line}"));
    }

    for (line, condition) in [
        ("EXPIRE k -5", None),
        ("EXPIRE k -5 NX", Some(Absent)),
        ("EXPIRE k -5 xx", Some(Present)),
        ("EXPIRE k -5 XX GT", Some(Later)),
        ("EXPIRE k -5 LT", Some(Earlier)),
        ("EXPIRE k -5 XX LT", Some(PresentEarlier)),
    ] {
        let expected = Ok((Deadline::InMs(-5000), condition));
        with_arguments(line, |it| {
            assert_eq!(options::expire(it, options::Time::InSeconds), expected, "{line}");
        });
    }
}

#[test]
fn parses_the_options_of_listings() {
    let first = options::Scan { cursor: 0, pattern: None, count: 10, kind: None };
    with_arguments("SCAN 0", |it| assert_eq!(options::scan(it), Ok(first)));
    let last =
        options::Scan { cursor: u64::MAX, pattern: Some(b"a*"), count: 7, kind: Some(b"string") };
    with_arguments("SCAN 18446744073709551615 MATCH a* COUNT 7 TYPE string", |it| {
        assert_eq!(options::scan(it), Ok(last));
    });

    let all = KeyRange {
        min: Bound::Unbounded,
        max: Bound::Unbounded,
        reverse: false,
        count: 1000,
        with_values: false,
    };
    let bounded = KeyRange { min: Bound::Included(b"a"), max: Bound::Excluded(b"(b"), ..all };
    let page =
        KeyRange { min: Bound::Excluded(b""), reverse: true, count: 7, with_values: true, ..all };
    for (line, range) in [
        ("KEYRANGE - +", all),
        ("keyrange [a ((b", bounded),
        ("KEYRANGE ( + rev COUNT 7 WithValues", page),
    ] {
        with_arguments(line, |it| assert_eq!(options::key_range(it), Ok(range), "{line}"));
    }
}

#[test]
fn parses_commands_that_name_keys_or_patterns() {
    assert_parses("gEt k", Command::Data);
    assert_parses("WAIT 1 0", Command::Wait { replica_count: 1, timeout_ms: 0 });
    assert_debug("WATCH a b", r#"Watch { keys: ["a", "b"] }"#);

    assert_error("WAIT 1 -1", "ERR timeout is negative");
    let key_error = "ERR a key is 4097 bytes, at most 4096 are allowed";
    assert_error(&format!("WATCH a {}", "k".repeat(4097)), key_error);
    let pattern_error = "ERR a pattern is 1025 bytes, at most 1024 are allowed";
    assert_error(&format!("COMMAND LIST FILTERBY PATTERN {}", "x".repeat(1025)), pattern_error);
    assert_error(&format!("CONFIG GET {} {}", "x".repeat(1000), "x".repeat(25)), pattern_error);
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
    assert_parses("CLUSTER KEYSLOT k", Command::Cluster(ClusterCommand::KeySlot { key: b"k" }));
    let keys = ClusterCommand::GetKeysInSlot { slot: 16_383, count: 5 };
    assert_parses("CLUSTER GETKEYSINSLOT 16383 5", Command::Cluster(keys));
    assert_parses("SLOWLOG GET", Command::SlowLog(SlowLogCommand::Get { count: 10 }));
    assert_parses("SLOWLOG GET -1", Command::SlowLog(SlowLogCommand::Get { count: -1 }));
    assert_parses("DEBUG SLEEP 0.5", Command::DebugSleep { ms: 500 });
    assert_parses("ACL CAT", Command::Acl(AclCommand::Cat { category: None }));
    assert_parses("CONFIG HELP", Command::Help { command: "config" });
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
    let end = EvenkeelCommand::Snapshot(SnapshotCommand::End { token: b"k" });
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
