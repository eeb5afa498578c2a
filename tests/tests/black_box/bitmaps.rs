//! The limits of the bit commands, and their use with other features. The differential test and the
//! simulator check their replies.

use crate::binary::TempDir;
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, check};
use crate::standalone::Standalone;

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
        check(client, &format!("BITOP OR {{t}}b{}", " {t}a".repeat(129)), "combine fewer keys");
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

/// One copy of the value for each mention of its key would not fit into a replication batch.
#[test]
#[ignore = "ci"]
fn a_large_bitmap_that_is_named_often_reaches_its_replica() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=4"]);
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
