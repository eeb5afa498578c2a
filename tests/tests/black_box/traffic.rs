//! What an operator sees of the requests of all nodes: `MONITOR`, the hottest keys and `MEMORY STATS`.

use serde_json::{Value, json};

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::http::{get, request};
use crate::resp::{Reply, Resp, check, words};
use crate::scripts::create;

/// Returns the database and the words of the next line of `MONITOR`.
pub(crate) fn monitored(monitor: &mut Resp) -> String {
    let Ok(Reply::Simple(line)) = monitor.reply() else { panic!("expected a line") };
    let [time, database, address, words] = Vec::from_iter(line.splitn(4, ' '))[..] else {
        panic!("{line}")
    };
    assert!(time.parse::<f64>().is_ok() && address.starts_with("127.0.0.1:"), "{line}");
    format!("{} {words}", &database[1..])
}

#[test]
#[ignore = "ci"]
fn one_node_shows_the_requests_of_all() {
    let temp = TempDir::new();
    let arguments = ["--keyspace", "shared", "--set", "cluster.shards=1"];
    let cluster = Cluster::start_with(&temp.path.join("cluster"), 3, &arguments);
    let connect = |node| Resp::connect(cluster.redis_port_of(node)).unwrap();
    let monitor = &mut connect(1);
    let mut clients = [1, 2, 3].map(connect);
    check(monitor, "MONITOR", "OK");
    for client in &mut clients {
        check(client, "SET cold 1", "OK");
        assert_eq!(monitored(monitor), r#"0 "SET" "cold" "1""#);
    }
    let path = "/v1/keyspaces/shared/keys/cold";
    assert_eq!(request(cluster.http_port_of(3), "GET", path, &[], &[]).unwrap().status, 200);
    assert_eq!(monitored(monitor), r#"0 "get" "cold""#);
    clients[1].ask_all(["SELECT cache", "SELECT 0"].map(str::to_owned).into_iter());
    assert_eq!(monitored(monitor), r#"0 "SELECT" "cache""#);
    assert_eq!(monitored(monitor), r#"16 "SELECT" "0""#);
    check(monitor, "RESET", "");

    for client in &mut clients {
        client.ask_all(
            (0..30).map(|number| format!("GET {}", if number < 20 { "hot" } else { "warm" })),
        );
    }
    let address = format!("127.0.0.1:{}", cluster.port_of(2));
    let listed =
        run(&["hot-keys", "--address", &address, "--keyspace", "shared", "--output", "json"]);
    let listed: Value = serde_json::from_slice(&listed.out).unwrap();
    let row = |key, reads, writes| json!({ "keyspace": "shared", "key": key, "reads": reads, "writes": writes });
    let keys = [row("hot", 60, 0), row("warm", 30, 0), row("cold", 1, 3)];
    assert_eq!(listed, json!({ "keys": keys, "missing_nodes": [] }));
    check(&mut cluster.connect(1), "EVENKEEL HOTKEYS COUNT 101", "1 to 100");
    wait_until("every node has reported its copies", || {
        let stats = words(clients[0].ask("MEMORY STATS"));
        stats.contains("cluster.nodes 3") && stats.ends_with("cluster.keys.count 2")
    });

    let admin = &mut cluster.connect(1);
    create(admin, "dropped", "local");
    check(admin, "EVENKEEL HOTKEYS KEYSPACE dropped", "Integer(1)");
    check(admin, "EVENKEEL KEYSPACE DROP dropped", "OK");
    check(admin, "EVENKEEL KEYSPACE CREATE next REPLICATION local", "OK");
    assert_eq!(words(admin.ask("EVENKEEL HOTKEYS KEYSPACE next")), "keys  missing_nodes ");

    cluster.kill_node(3);
    let listed = get(cluster.http_port_of(1), "/v1/hot-keys?limit=1").json();
    assert_eq!(listed, json!({ "keys": [row("hot", 40, 0)], "missing_nodes": ["node-3"] }));
}
