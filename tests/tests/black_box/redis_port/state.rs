//! The scripts and notifications of `listen.redis` hold on all nodes.

use super::{connect, expect, start};
use crate::backup_keyspaces::ok;
use crate::binary::{TempDir, evenkeel};
use crate::cluster::{Cluster, wait_until};
use crate::resp::{Reply, check, words};
use crate::upgrade::restart;

#[test]
#[ignore = "ci"]
fn scripts_and_settings_are_shared_and_durable() {
    let temp = TempDir::new();
    let cluster = start(&temp, 3, "");
    a_loaded_script_runs_on_every_node_until_it_is_flushed(&cluster);
    the_state_holds_after_a_restart_of_all_nodes_and_on_a_node_that_joins(&temp, cluster);
}

fn a_loaded_script_runs_on_every_node_until_it_is_flushed(cluster: &Cluster) {
    let [one, two, three] = &mut [1, 2, 3].map(|node| connect(cluster, node, 4));
    let [a, b, c] =
        [1, 2, 3].map(|number| words(one.ask(&format!("SCRIPT LOAD return({number})"))));
    check(&mut cluster.connect(2), &format!("EVALSHA {a} 0"), "NOSCRIPT");
    two.send(&format!(
        "PING\nEVALSHA {} 0\nMULTI\nEVALSHA {b} 0\nSCRIPT LOAD return(4)\nEXEC",
        a.to_uppercase()
    ));
    let replies = [(); 6].map(|()| words(two.reply().unwrap()));
    assert_eq!(replies[1], "1");
    let d = replies[5].strip_prefix("2 ").unwrap();
    expect(three, &format!("SCRIPT EXISTS {c} {} short {d}", "0".repeat(40)), "1 0 0 1");

    let local = words(cluster.connect(1).ask("SCRIPT LOAD return(5)"));
    check(two, &format!("EVALSHA {local} 0"), "NOSCRIPT");
    expect(one, &format!("SCRIPT EXISTS {local}"), "1");
    check(two, &format!("EVALSHA {local} 0"), "Integer(5)");
    ok(three, "SCRIPT FLUSH");
    expect(three, "SCRIPT LOAD return(2)", &b);
    for client in [one, two, three] {
        expect(client, &format!("SCRIPT EXISTS {a} {b} {c}"), "0 1 0");
    }
}

#[test]
#[ignore = "ci"]
fn notifications_reach_every_node_with_the_numbers_of_the_subscriber_s_port() {
    let temp = TempDir::new();
    let cluster = start(&temp, 3, "--keyspace shared --set listen.notify_keyspace_events=K$");
    let mut on_redis = connect(&cluster, 3, 0);
    let mut on_first = cluster.connect(3);
    [&mut on_redis, &mut on_first]
        .into_iter()
        .for_each(|client| check(client, "PSUBSCRIBE __key*", "Array"));
    let writer = &mut connect(&cluster, 1, 0);
    check(writer, "CONFIG SET notify-keyspace-events E$ timeout never", "integer");
    expect(writer, "CONFIG GET notify-keyspace-events", "$K");
    ok(writer, "CONFIG SET notify-keyspace-events E$");
    for (selected, number) in [("default", 0), ("0", 2), ("3", 243)] {
        ok(writer, &format!("SELECT {selected}"));
        ok(writer, &format!("SET {number} 1"));
        assert_eq!(
            words(on_first.reply().unwrap()),
            format!("pmessage __key* __keyspace@{number}__:{number} set")
        );
    }
    for event in ["0__:set 2", "3__:set 243"] {
        assert_eq!(words(on_redis.reply().unwrap()), format!("pmessage __key* __keyevent@{event}"));
    }
}

fn the_state_holds_after_a_restart_of_all_nodes_and_on_a_node_that_joins(
    temp: &TempDir,
    cluster: Cluster,
) {
    let digest = words(connect(&cluster, 1, 0).ask("SCRIPT LOAD return(7)"));
    ok(&mut connect(&cluster, 1, 0), "CONFIG SET notify-keyspace-events Ex");
    cluster.stop();
    let cluster = start(temp, 3, "");
    cluster.kill_node(3);
    std::fs::remove_dir_all(cluster.dir.join("node-3/data")).unwrap();
    let _joined = restart(&cluster, 3, evenkeel());
    for node in [2, 3] {
        let client = &mut connect(&cluster, node, 6);
        wait_until("the node finds the script", || {
            client.ask(&format!("EVALSHA {digest} 0")) == Reply::Integer(7)
        });
        check(client, "SUBSCRIBE __keyevent@6__:expired", "Array");
        ok(&mut connect(&cluster, 1, 6), "SET session 1 PX 50");
        assert!(words(client.reply().unwrap()).ends_with("expired session"));
    }
}
