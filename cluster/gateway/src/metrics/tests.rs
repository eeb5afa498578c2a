use super::*;

#[test]
fn errors_are_counted_by_code_in_a_bounded_map() {
    let metrics = Metrics::new(0);
    metrics.count_error("ERR syntax error");
    metrics.count_error("ERR no such key");
    metrics.count_error("MOVED 1 127.0.0.1:7001");
    assert_eq!(metrics.errors(), [("ERR".to_owned(), 2), ("MOVED".to_owned(), 1)]);

    (0..1000).for_each(|number| metrics.count_error(&format!("WORD{number} text")));
    assert!(metrics.errors().len() <= ERROR_KIND_COUNT_MAX + 1);
    assert_eq!(metrics.error_replies.get(), 1003);
    assert_eq!(metrics.errors().iter().map(|(_, count)| count).sum::<u64>(), 1003);
}

#[test]
fn rates_cover_the_time_since_the_last_sample() {
    let metrics = Metrics::new(0);
    metrics.sample(5_000_000);
    metrics.commands_processed.add(300);
    metrics.network_in_bytes.add(1000);
    metrics.sample(5_500_000);
    assert_eq!(metrics.commands_per_s(), 0, "no sample is taken after half a second");
    metrics.sample(7_000_000);
    assert_eq!(metrics.commands_per_s(), 150);
    assert_eq!(metrics.bytes_per_s(), (500, 0));
}

#[test]
fn reset_clears_counters_and_keeps_gauges() {
    let metrics = Metrics::new(1);
    metrics.connections_open.add(3);
    metrics.connections_accepted.add(5);
    metrics.commands[0].calls.add(7);
    metrics.count_error("ERR x");
    metrics.reset();
    assert_eq!(metrics.connections_open.get(), 3);
    assert_eq!(metrics.connections_accepted.get(), 0);
    assert_eq!(metrics.commands[0].calls.get(), 0);
    assert!(metrics.errors().is_empty());
}
