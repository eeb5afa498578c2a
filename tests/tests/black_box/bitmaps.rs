//! The limits of the bit commands, and their use with other features. The differential test and the
//! simulator check their replies.

use crate::binary::{TempDir, incompressible};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::resp::{Reply, check};
use crate::standalone::Standalone;
use crate::transactions::exec;

#[test]
#[ignore = "ci"]
fn work_past_a_limit_is_refused_and_changes_nothing() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for keyspace in ["default", "cache", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, "SETBIT {t}a 4294967296 1", "out of range");
        check(client, "BITFIELD {t}a SET u8 0 1 SET u8 4294967295 1", "maximum allowed size");
        check(client, "SETBIT {t}a 8388607 1", "Integer(0)");
        check(client, "BITPOS {t}a 1", "Integer(8388607)");
        check(client, "GETBIT {t}a 4294967295", "Integer(0)");
        check(client, &format!("GETBIT {} 0", "k".repeat(4097)), "a key is 4097 bytes");
        for (read, count, error) in [("BITCOUNT", 257, "split it"), ("GET", 16, "fewer keys")] {
            check(client, "MULTI", "OK");
            check(client, "SETBIT {t}b 8388607 1", "QUEUED");
            (0..count).for_each(|_| check(client, &format!("{read} {{t}}b"), "QUEUED"));
            check(client, "EXEC", error);
        }
        check(client, "EXISTS {t}b", "Integer(0)");
    }
}

#[test]
#[ignore = "ci"]
fn a_transaction_is_charged_for_the_bits_that_it_touches() {
    let node = Standalone::start(&["cluster.shards=4"]);
    let client = &mut node.connect();
    for keyspace in ["default", "cache", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        for bit_count in [1 << 17, 1 << 25, 1 << 27] {
            let changes = (0..10_000).map(|step| {
                format!("SETBIT {bit_count} {} 1", bit_count / 10_000 * (10_000 - step))
            });
            exec(client, &Vec::from_iter(changes).join("; "), "Array([Integer(0)");
            check(client, &format!("BITCOUNT {bit_count}"), "Integer(10000)");
        }
    }
}

#[test]
#[ignore = "ci"]
fn bitmaps_of_any_size_and_number_are_combined() {
    const SIZE: usize = 17 << 20;
    let temp = TempDir::new();
    let cluster = Cluster::start_small(&temp.path, 2);
    let client = &mut cluster.connect(1);
    let [long, short] =
        [(1, SIZE), (2, SIZE / 2 + 5)].map(|(seed, size)| incompressible(seed, size));
    for keyspace in ["default", "cache", "shared"] {
        check(client, &format!("SELECT {keyspace}"), "OK");
        wait_until("the keyspace is ready", || client.ask("DEL a b c") == Reply::Integer(0));
        client.call(&[b"SET", b"a", &long]).unwrap();
        client.call(&[b"SET", b"b", &short]).unwrap();

        let combinations = [
            ("AND c a b a", (|a, b| a & b) as fn(u8, u8) -> u8),
            ("XOR c b a b b none", |a, b| a ^ b),
            ("NOT c a", |a, _| !a),
        ];
        for (arguments, combine) in combinations {
            check(client, &format!("BITOP {arguments}"), &format!("Integer({SIZE})"));
            let padded = short.iter().chain(std::iter::repeat(&0));
            let expected = long.iter().zip(padded).map(|(a, b)| combine(*a, *b)).collect();
            assert!(client.ask("GET c") == Reply::Bulk(expected), "{keyspace}: {arguments}");
        }

        // Each day has one bit, at the end of 16 MiB.
        let days = Vec::from_iter((0..40).map(|day| format!("day{day}")));
        client.ask_all(
            days.iter().zip(1..).map(|(day, at)| format!("SETBIT {day} {} 1", (1 << 27) - at)),
        );
        let commands = format!("BITOP OR c {}; EXPIRE c 900; BITCOUNT c", days.join(" "));
        exec(client, &commands, "[Integer(16777216), Integer(1), Integer(40)]");
        exec(client, "SETBIT day0 0 1; BITOP OR {day0}c day0; BITCOUNT {day0}c", "Integer(2)]");
        exec(client, "RPUSH list 1; BITOP OR c a list", "WRONGTYPE");
    }
}

/// One copy of the value for each mention of its key would not fit into a replication batch.
#[test]
#[ignore = "ci"]
fn a_large_bitmap_that_is_named_often_reaches_its_replica() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4", SPREAD_CACHE]);
    let client = &mut cluster.connect(1);
    check(client, "SELECT shared", "OK");
    wait_until("the replicas are in sync", || client.ask("WAIT 1 100") == Reply::Integer(1));
    check(client, "MULTI", "OK");
    (0..20).for_each(|bit| check(client, &format!("SETBIT a {} 1", 8_388_607 - bit), "QUEUED"));
    check(client, "EXEC", "Array");
    check(client, "WAIT 1 20000", "Integer(1)");
    check(client, "BITCOUNT a", "Integer(20)");
}

#[test]
#[ignore = "ci"]
fn each_keyspace_applies_its_mode_and_its_default_ttl() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for (name, options) in [("ranges", "raft PARTITIONER range"), ("any", "multi-master")] {
        let options = format!("REPLICATION {options} DEFAULT-TTL-MS 900000");
        check(client, &format!("EVENKEEL KEYSPACE CREATE {name} {options}"), "OK");
        check(client, &format!("SELECT {name}"), "OK");
        wait_until("the keyspace is ready", || matches!(client.ask("SET a 1"), Reply::Simple(_)));
        check(client, "BITCOUNT a", "Integer(3)");
    }
    check(client, "SETBIT a 0 1", "SETBIT needs consensus");
    check(client, "SELECT ranges", "OK");
    check(client, "SETBIT b 0 1", "Integer(0)");
    check(client, "BITOP OR c a b", "Integer(1)");
    check(client, "PERSIST b", "Integer(1)");
    check(client, "PERSIST c", "Integer(1)");
}

#[test]
fn every_listed_data_command_has_a_model() {
    let node = Standalone::start(&[]);
    for category in ["read", "write", "bitmap"] {
        let Reply::Array(names) = node.connect().ask(&format!("ACL CAT {category}")) else {
            panic!("no category `{category}`")
        };
        for name in names {
            let Reply::Bulk(name) = name else { panic!("{name:?}") };
            let name = str::from_utf8(&name).unwrap();
            // The causality checker covers the commands on siblings. A script calls other commands.
            // The tests of backups cover `RESTOREPART`, and those of field TTLs `HPURGE`. Leases have a workload.
            assert!(
                evenkeel_model::has_model(name)
                    || name.ends_with("lease")
                    || matches!(
                        name,
                        "restorepart"
                            | "hpurge"
                            | "vget"
                            | "vset"
                            | "vdel"
                            | "eval_ro"
                            | "evalsha_ro"
                    ),
                "{name}"
            );
        }
    }
}
