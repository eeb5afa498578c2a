//! TTLs in multi-master keyspaces.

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
        let (key, value) = (format!("{{a}}{number}"), incompressible(number, 100_000));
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
