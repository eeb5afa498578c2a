use super::*;

fn test_environment() -> Environment {
    Environment {
        listen: "127.0.0.1:7001".parse().expect("a literal address"),
        memory_max: 1 << 30,
        policy_name: "allkeys-s3-fifo".to_owned(),
        redirect: false,
        keyspace_count: 2,
        io_thread_count: 0,
    }
}

fn show(settings: &Settings, pattern: &str) -> Vec<(&'static str, String)> {
    get(settings, &test_environment(), &[pattern.as_bytes()])
}

#[test]
fn parameters_used_by_benchmarks_and_exporters_exist() {
    let settings = Settings::new(Limits::default());
    assert_eq!(show(&settings, "save"), [("save", String::new())]);
    assert_eq!(show(&settings, "APPENDONLY"), [("appendonly", "yes".to_owned())]);
    assert_eq!(show(&settings, "databases"), [("databases", "2".to_owned())]);
    assert_eq!(show(&settings, "maxmemory"), [("maxmemory", "1073741824".to_owned())]);
    assert_eq!(show(&settings, "nonsense"), []);
    let names: Vec<&str> = show(&settings, "slowlog-*").into_iter().map(|row| row.0).collect();
    assert_eq!(names, ["slowlog-log-slower-than", "slowlog-max-len"]);
    assert_eq!(show(&settings, "*").len(), ROWS.len());
}

#[test]
fn rows_are_sorted_and_unique() {
    assert!(ROWS.windows(2).all(|pair| pair[0].name < pair[1].name));
}

#[test]
fn writable_parameters_accept_their_own_value() {
    let settings = Settings::new(Limits::default());
    for row in ROWS.iter().filter(|row| row.set.is_some()) {
        let mut changed = settings.clone();
        let shown = (row.show)(&settings, &test_environment());
        let shown = shown.split(" slave").next().unwrap_or_default();
        set(&mut changed, &[(row.name.as_bytes(), shown.as_bytes())]).expect(row.name);
        assert_eq!(changed, settings, "{}", row.name);
    }
}

#[test]
fn set_is_atomic() {
    let mut settings = Settings::new(Limits::default());
    let before = settings.clone();
    let result = set(&mut settings, &[(b"maxclients", b"7"), (b"timeout", b"soon")]);
    assert!(matches!(result, Err(SetError::Value { name: "timeout", .. })));
    assert_eq!(settings, before);

    set(&mut settings, &[(b"maxclients", b"7"), (b"proto-max-bulk-len", b"1mb")]).expect("valid");
    assert_eq!(settings.limits.connection_count_max, 7);
    assert_eq!(settings.limits.bulk_size_max, 1024 * 1024);
}

#[test]
fn errors_state_the_cause_and_the_remedy() {
    let mut settings = Settings::new(Limits::default());
    let error_text = |settings: &mut Settings, name: &str, value: &str| {
        set(settings, &[(name.as_bytes(), value.as_bytes())]).expect_err("refused").to_string()
    };
    assert!(error_text(&mut settings, "appendonly", "no").contains("restart"));
    assert!(error_text(&mut settings, "nope", "1").starts_with("Unknown option"));
    assert!(error_text(&mut settings, "maxclients", "0").contains("between 1 and"));
    assert!(error_text(&mut settings, "proto-max-bulk-len", "1xb").contains("memory value"));
    assert!(
        error_text(&mut settings, "client-output-buffer-limit", "pubsub 1 1 1").contains("normal")
    );
}
