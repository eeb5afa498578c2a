//! TTLs in multi-master keyspaces.

use super::types::ask;
use super::{FAR_FUTURE_MS, bulk, connect, create, figure, vget};
use crate::backup_keyspaces::ok;
use crate::binary::{TempDir, incompressible};
use crate::cluster::{Cluster, wait_until};
use crate::partition::ProxiedCluster;
use crate::resp::Reply;

#[test]
#[ignore = "ci"]
fn a_change_of_the_ttl_neither_restores_a_value_nor_adds_a_sibling() {
    let temp = TempDir::new();
    let cluster = ProxiedCluster::start(&temp.path);
    create(cluster.port_of(1), "logins --shards 2");
    let mut all = connect(cluster.port_of(1), "logins", "all");
    let mut sides = [1, 2, 3].map(|node| connect(cluster.port_of(node), "logins", "one"));
    let keys = ["deleted", "replaced", "renewed"];
    keys.iter().for_each(|key| ok(&mut all, &format!("SET {key} old EX 600")));

    cluster.partition();
    assert_eq!(sides[0].ask("DEL deleted"), Reply::Integer(1));
    ok(&mut sides[0], "SET replaced new");
    for key in keys {
        assert_eq!(sides[1].ask(&format!("PEXPIREAT {key} {FAR_FUTURE_MS}")), Reply::Integer(1));
        assert_eq!(sides[2].ask(&format!("GETEX {key} PXAT {FAR_FUTURE_MS}")), bulk("old"));
    }
    cluster.heal();
    let mut all = connect(cluster.port_of(1), "logins", "all");
    assert_eq!(keys.map(|key| vget(&mut all, key).1.join(",")), ["", "new", "old"]);
    let expiries = keys.map(|key| all.ask(&format!("PEXPIRETIME {key}")));
    assert_eq!(expiries, [-2, -1, FAR_FUTURE_MS].map(Reply::Integer));
}

#[test]
#[ignore = "ci"]
fn expired_values_free_their_space_and_are_not_counted_while_a_replica_is_down() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 3, &["--set", "cluster.shards=2"]);
    create(cluster.port, "pages");
    let mut client = connect(cluster.port, "pages", "quorum");
    cluster.kill_node(3);
    ok(&mut client, "SET {a}lasting value EX 600");
    for number in 0..50 {
        let key = format!("{{a}}{number}");
        let value = incompressible(number, 100_000);
        let reply = client.call(&[b"SET", key.as_bytes(), &value, b"PX", b"1000"]).unwrap();
        assert_eq!(reply, Reply::Simple("OK".to_owned()));
    }
    wait_until("the keys have expired", || figure(&mut client, "multi_master_tombstones") == 50);
    wait_until("the values are discarded", || figure(&mut client, "log_live_bytes") < 100_000);
    let Reply::Bulk(info) = client.ask("INFO keyspace") else { panic!("INFO fails") };
    assert!(String::from_utf8(info).unwrap().contains("db3:keys=1,expires=1,"));
    assert_eq!(
        client.ask("CLUSTER GETKEYSINSLOT 15495 99"),
        Reply::Array(vec![bulk("{a}lasting")])
    );
}

#[test]
#[ignore = "ci"]
fn a_renewed_key_keeps_its_content_and_expired_counters_do_not_fill_a_cut_off_replica() {
    const COUNT: u64 = 20_000;
    let temp = TempDir::new();
    let cluster = ProxiedCluster::start(&temp.path);
    create(cluster.port_of(1), "shop --shards 2 --memory-max 4MiB");
    let mut all = connect(cluster.port_of(1), "shop", "all");
    let [mut renewing, mut late] = [1, 2].map(|node| connect(cluster.port_of(node), "shop", "one"));
    ok(&mut all, "SET base 10");
    assert_eq!(ask(&mut all, "HSET cart apples 1; INCRBY points 10"), "1; 10");
    assert_eq!(ask(&mut all, "EXPIRE cart 5; EXPIRE points 5; EXPIRE base 5"), "1; 1; 1");

    cluster.partition();
    let extensions = ask(&mut renewing, "EXPIRE cart 900; EXPIRE points 900; EXPIRE base 900");
    assert_eq!(extensions, "1; 1; 1");
    for first in (0..COUNT).step_by(200) {
        let limit = |number| [format!("INCR {number:064}"), format!("PEXPIRE {number:064} 50 NX")];
        let replies = late.ask_all((first..first + 200).flat_map(limit));
        assert_eq!(replies, vec![Reply::Integer(1); 400]);
    }
    wait_until("the keys have expired", || {
        figure(&mut late, "multi_master_tombstones") == COUNT + 3
    });
    assert_eq!(ask(&mut late, "HSET cart bread 1; INCR points; INCR base"), "1; 1; 1");
    assert!(ask(&mut late, "INFO keyspace").contains("keys=3,expires=0,"));

    cluster.heal();
    wait_until("the extensions have arrived", || {
        ask(&mut late, "HKEYS cart; GET points; GET base") == "apples bread; 11; 11"
    });
    assert!(matches!(late.ask("TTL cart"), Reply::Integer(700..=900)));

    // A busy machine needs more than one timeout for all of them.
    let mut left = || figure(&mut late, "multi_master_tombstones");
    while let before @ 1.. = left() {
        wait_until("more counters are purged", || left() < before);
    }
    assert_eq!(ask(&mut all, "DBSIZE"), "3");
}
