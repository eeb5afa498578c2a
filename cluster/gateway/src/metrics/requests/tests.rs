use super::*;

fn keys(metrics: &RequestMetrics) -> Vec<SeriesKey> {
    let mut keys = Vec::new();
    metrics.for_each(|key, _| keys.push(key));
    keys
}

fn key(class: Class, keyspace: Option<u8>) -> SeriesKey {
    SeriesKey { front_end: FrontEnd::Grpc, class, keyspace }
}

#[test]
fn a_series_is_reported_under_the_key_that_recorded_it() {
    for front_end in FRONT_ENDS {
        for class in CLASSES {
            let metrics = RequestMetrics::default();
            let key = SeriesKey { front_end, class, keyspace: None };
            metrics.record_batch(key, 1, 1);
            assert_eq!(keys(&metrics), [key]);
        }
    }
}

#[test]
fn a_dropped_keyspace_loses_its_series_and_the_totals_stay() {
    let metrics = RequestMetrics::default();
    metrics.record_batch(key(Class::Read, Some(u8::MAX)), 3, 30);
    metrics.record_batch(key(Class::Admin, Some(u8::MAX)), 1, 30);
    assert_eq!(keys(&metrics), [key(Class::Read, Some(u8::MAX)), key(Class::Admin, None)]);
    metrics.tick(0, |number| number == 0);
    assert_eq!(keys(&metrics), [key(Class::Admin, None)]);
    assert_eq!(metrics.totals().requests, 4);
}

#[test]
fn the_totals_omit_monitoring_and_forget_old_latencies() {
    let metrics = RequestMetrics::default();
    for class in [Class::Monitor, Class::Write] {
        metrics.record_batch(key(class, None), 2, 100);
        metrics.record_error(key(class, None), "unavailable");
    }
    metrics.tick(4_900_000, |_| true);
    let totals = metrics.totals();
    assert_eq!((totals.requests, totals.errors, totals.recent.count()), (2, 1, 2));
    metrics.tick(5_000_000, |_| true);
    assert_eq!(metrics.totals().recent.count(), 0);
}
