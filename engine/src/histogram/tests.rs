use super::*;

#[test]
fn every_value_falls_within_its_bucket() {
    for value in (0..5000).chain((1..31).flat_map(|bits| [(1 << bits) - 1, 1 << bits])) {
        let index = bucket(value);
        let before = if index == 0 { 0 } else { bucket_max(index - 1) + 1 };
        assert!((before..=bucket_max(index)).contains(&value), "{value}");
        assert!(bucket_max(index) <= value + value / 4, "{value}");
    }
}

#[test]
fn a_quantile_is_never_too_low() {
    let mut histogram = Histogram::default();
    assert_eq!(histogram.quantile(990), 0);
    (1..=1000).for_each(|value| histogram.record(value));
    assert!((500..=625).contains(&histogram.quantile(500)));
    assert!((990..=1000).contains(&histogram.quantile(990)));
    assert_eq!((histogram.quantile(1000), histogram.max()), (1000, 1000));
    histogram.record(u64::MAX);
    assert_eq!(histogram.max(), u64::MAX);
}
