use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

use super::*;

fn tally() -> Tally {
    let mut tally = Tally::new();
    for number in 1..=1000_u64 {
        let operation = Operation { verb: Verb::Get, key: number };
        let outcome = if number % 4 == 0 { Outcome::Miss } else { Outcome::Done };
        tally.landed(&operation, outcome, number * 1_000_000, number * 2_000_000);
    }
    tally
}

#[test]
fn the_percentile_text_matches_the_histogram() {
    let mut output = Vec::new();
    percentiles(&tally().latency, &mut output).unwrap();
    let text = String::from_utf8(output).unwrap();
    let median = text.lines().find(|line| line.contains(" 0.500000000000 ")).unwrap();
    assert!(median.trim().starts_with("500."), "{median}");
    assert!(text.contains("Total count    =         1000]"), "{text}");
}

#[test]
fn the_interval_log_round_trips() {
    let mut output = Vec::new();
    intervals(&tally(), &mut output).unwrap();
    let mut counts = Vec::new();
    for entry in IntervalLogIterator::new(&output) {
        if let LogEntry::Interval(interval) = entry.unwrap() {
            let bytes = base64(interval.encoded_histogram());
            let histogram: Histogram<u64> =
                Deserializer::new().deserialize(&mut &bytes[..]).unwrap();
            counts.push(histogram.len());
        }
    }
    assert_eq!(counts, [499, 500, 1]);
}

#[test]
fn tallies_merge_and_errors_do_not_count_as_operations() {
    let mut total = tally();
    total.landed(&Operation { verb: Verb::Set, key: 1 }, Outcome::Refused, 1, 1);
    total.add(&tally());
    assert_eq!((total.operations, total.errors, total.latency.len()), (2000, 1, 2000));
    assert!((total.hit_ratio() - 0.75).abs() < 1e-9);
}

/// A minimal RFC 4648 decoder for the interval log.
fn base64(text: &str) -> Vec<u8> {
    let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = text.bytes().take_while(|&byte| byte != b'=');
    let digits = digits.map(|byte| alphabet.iter().position(|&digit| digit == byte).unwrap());
    let mut bits = 0_usize;
    let mut count = 0;
    let mut bytes = Vec::new();
    for digit in digits {
        bits = bits << 6 | digit;
        count += 6;
        if 8 <= count {
            count -= 8;
            bytes.push((bits >> count & 0xff) as u8);
        }
    }
    bytes
}
