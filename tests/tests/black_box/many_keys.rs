//! Commands over many keys or shards take few calls, and move results instead of values.

use crate::binary::TempDir;
use crate::pipelines::{connect, start_with_all_modes};
use crate::resp::{Reply, Resp, check, words};

#[test]
#[ignore = "ci"]
fn scans_cross_shards_and_a_day_of_hyperloglogs_is_counted() {
    let temp = TempDir::new();
    let cluster = start_with_all_modes(&temp);
    for keyspace in ["default", "cache", "shared", "merged"] {
        assert_scan_ends_at_count(&mut connect(&cluster, 2, keyspace));
    }
    // A day exceeds what a durable transaction may read from several shards.
    for (keyspace, minute_count) in [("default", 1440), ("shared", 60)] {
        assert_sources_are_combined(&mut connect(&cluster, 3, keyspace), minute_count);
    }
}

fn assert_scan_ends_at_count(client: &mut Resp) {
    client.ask_all((0..30).map(|n| format!("SET page:{n} text")));
    let reply = words(client.ask("SCAN 0 MATCH page:* COUNT 1000"));
    assert!(reply.starts_with("0 ") && reply.matches("page:").count() == 30, "{reply}");
    let reply = words(client.ask("SCAN 0 COUNT 10"));
    assert!(
        !reply.starts_with("0 ") && (10..20).contains(&reply.matches("page:").count()),
        "{reply}"
    );
}

fn assert_sources_are_combined(client: &mut Resp, minute_count: usize) {
    let numbers = |range: std::ops::Range<usize>| String::from_iter(range.map(|n| format!(" {n}")));
    client.ask(&format!("PFADD all{}", numbers(0..3000)));
    let Reply::Bulk(dense) = client.ask("GET all") else { panic!("a HyperLogLog is a string") };
    let set = |n| vec![b"SET".to_vec(), format!("minute:{n}").into_bytes(), dense.clone()];
    client.call_all((0..minute_count).map(set));
    // Some minutes have visitors of their own, and so has the destination.
    for (key, start) in
        [("minute:7", 3000), ("minute:30", 4000), ("minute:59", 5000), ("day", 6000)]
    {
        client.ask(&format!("PFADD {key}{}", numbers(start..start + 1000)));
    }
    let minutes = String::from_iter((0..minute_count).map(|n| format!(" minute:{n}")));
    client.ask(&format!("PFADD all{}", numbers(3000..6000)));
    assert_eq!(client.ask(&format!("PFCOUNT absent{minutes}")), client.ask("PFCOUNT all"));
    check(client, &format!("PFMERGE day{minutes} day"), "OK");
    client.ask(&format!("PFADD all{}", numbers(6000..7000)));
    assert_eq!(client.ask("GET day"), client.ask("GET all"));

    // Each source but one is there an even number of times.
    check(client, &format!("BITOP XOR odd{minutes} minute:7{minutes}"), "Integer");
    assert_eq!(client.ask("GET odd"), client.ask("GET minute:7"));
    check(client, &format!("BITOP AND none{minutes} absent"), "Integer");
    assert_eq!(client.ask("BITCOUNT none"), Reply::Integer(0));

    client.ask("RPUSH list element");
    check(client, &format!("PFCOUNT{} list", " minute:1 minute:2".repeat(10)), "WRONGTYPE");
}
