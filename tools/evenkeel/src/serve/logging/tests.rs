use std::process::Command;

use super::*;
use crate::config::{LogFormat, Override};

/// Selects what the child process of the last test does.
const ENDING_VARIABLE: &str = "LOGGING_TEST_ENDING";
const LINE_COUNT: usize = 2_000;

fn record(message: &str, fields: &[(&'static str, Value)]) -> Record {
    let time = std::time::UNIX_EPOCH + Duration::from_micros(1_500_000);
    let fields = fields.to_vec();
    Record { time, fields, ..Record::new(Level::WARN, "evenkeel_node::x", message.to_owned()) }
}

#[test]
fn control_characters_are_escaped_in_both_formats() {
    let text = "a\n\x1b\u{85}\u{2028}é";
    let fields = [("t", Value::Text("\"\r".into())), ("f", Value::Formatted(text.into()))];
    let mut record = record(text, &fields);
    record.fields.push(("n", Value::Integer(-1)));
    let line = |format| Formatter { format, node: "n1".into(), cluster: 7 }.line(&record, false);
    assert_eq!(
        line(LogFormat::Text).strip_suffix('\n').unwrap(),
        concat!(
            r"1970-01-01T00:00:01.500000Z  WARN evenkeel_node::x: [node=n1 cluster=7] ",
            r#"a\n\u{1b}\u{85}\u{2028}é t="\"\r" f=a\n\u{1b}\u{85}\u{2028}é n=-1"#
        )
    );
    let json = line(LogFormat::Json);
    assert!(!json.trim_end().contains(['\n', '\x1b', '\u{85}', '\u{2028}']), "{json}");
    let expected = serde_json::json!({
        "timestamp": "1970-01-01T00:00:01.500000Z", "level": "WARN", "target": "evenkeel_node::x",
        "node": "n1", "cluster": 7, "fields": { "message": text, "t": "\"\r", "f": text, "n": -1 },
    });
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), expected);
}

#[test]
fn audit_events_and_libraries_have_their_own_default_levels() {
    for (text, target, level, is_enabled) in [
        ("error", "audit", Level::INFO, true),
        ("evenkeel_node=info", "audit", Level::INFO, true),
        ("info,audit=warn", "audit", Level::INFO, false),
        ("off", "audit", Level::WARN, false),
        ("DEBUG", "evenkeel_node::x", Level::DEBUG, true),
        ("debug", "h2::codec", Level::DEBUG, false),
        ("h2=debug, warn", "h2::codec", Level::DEBUG, true),
        ("warn,evenkeel=info", "evenkeel_node::x", Level::INFO, true),
    ] {
        assert_eq!(Filter::parse(text).unwrap().enables(target, level), is_enabled, "{text}");
    }
}

#[test]
fn events_are_merged_across_shards_and_have_no_key() {
    let mut events = Events::default();
    let peer = |name: &str| ("peer", Value::Text(name.to_owned()));
    for (group, name) in [(1, "n2"), (2, "n3"), (3, "n2")] {
        let key = ("key", Value::Formatted("secret".to_owned()));
        events.add(&record("sent", &[("group", Value::Integer(group)), peer(name), key]));
    }
    let fields: Vec<_> = events.newest_first().into_iter().map(|event| event.fields).collect();
    let expected = serde_json::json!([{"count": "2", "peer": "n2"}, {"group": "2", "peer": "n3"}]);
    assert_eq!(serde_json::json!(fields), expected);

    (0..events::COUNT_MAX).for_each(|number| events.add(&record(&number.to_string(), &[])));
    let list = events.newest_first();
    assert_eq!((list.len(), list.last().unwrap().id), (events::COUNT_MAX, 4));
}

/// Runs itself as a child process, which logs many lines and then ends abruptly.
#[test]
fn the_last_lines_before_a_fatal_error_or_a_panic_are_written() {
    if let Ok(ending) = std::env::var(ENDING_VARIABLE) {
        let setting = Override::from_flag("log.file.path=log").unwrap();
        Logger::start(&Config::load(None, &[setting]).unwrap()).unwrap();
        (0..LINE_COUNT).for_each(|number| tracing::info!(number, "a line"));
        if ending == "fatal" {
            evenkeel_runtime::process::fail_now("the cause".to_owned());
        }
        std::panic::catch_unwind(|| panic!("the cause")).ok();
        std::process::exit(70); // A release build aborts after the panic hook.
    }
    let name = std::thread::current().name().unwrap().to_owned();
    for ending in ["fatal", "panic"] {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", &name]).env(ENDING_VARIABLE, ending).current_dir(&dir);
        let output = child.output().unwrap();
        let file = std::fs::read_to_string(dir.path().join("log")).unwrap();
        assert_eq!(output.status.code(), Some(70));
        assert_eq!(file.lines().count(), LINE_COUNT + 1);
        let last = file.lines().last().unwrap();
        assert!(last.contains(ending) && last.contains("the cause"), "{last}");
        assert!(output.stderr == file.as_bytes(), "standard error differs from the file");
    }
}
