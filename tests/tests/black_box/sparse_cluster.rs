//! Commands that involve every member, in a cluster whose nodes are not all in constant contact.

use crate::binary::TempDir;
use crate::cluster::{Cluster, wait_until};
use crate::http::get;
use crate::metrics::Paused;
use crate::resp::Reply;

#[test]
#[ignore = "ci"]
fn a_node_that_does_not_vote_sees_and_reaches_all_members() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path.join("cluster"), 9, &["--set", "cluster.shards=9"]);
    let http = cluster.http_port_of(9);
    wait_until("the node knows all leaders", || get(http, "/v1/status").json()["healthy"] == true);
    wait_until("it collects all summaries", || {
        get(http, "/v1/stats").json()["nodes"].as_array().unwrap().len() == 9
    });

    let mut clients = Vec::from_iter((1..=9).map(|node| cluster.connect(node)));
    for client in &mut clients {
        client.ask("SELECT cache");
        client.ask("SET local 1");
        assert_eq!(client.ask("EXISTS local"), Reply::Integer(1));
    }
    wait_until("FLUSHALL succeeds", || matches!(clients[8].ask("FLUSHALL"), Reply::Simple(_)));
    clients.iter_mut().for_each(|it| assert_eq!(it.ask("EXISTS local"), Reply::Integer(0)));

    clients[5].ask("SUBSCRIBE news");
    let client = &mut clients[8];
    wait_until("the subscriber is known", || client.ask("PUBLISH news a") == Reply::Integer(1));
    client.ask("SELECT shared");
    for victim in [None, Some(7)] {
        victim.inspect(|node| cluster.kill_node(*node));
        for key in 0..100 {
            wait_until("the shard has a primary", || {
                matches!(client.ask(&format!("SET {key} 1")), Reply::Simple(_))
            });
        }
    }

    let nodes = get(http, "/v1/nodes").json();
    let voters =
        nodes["nodes"].as_array().unwrap().iter().filter(|it| it["placement_voter"] == true);
    let numbers = voters
        .map(|it| it["name"].as_str().unwrap()[5..].parse::<u16>().unwrap())
        .filter(|it| ![7, 9].contains(it));
    let _paused =
        Vec::from_iter(numbers.take(3).map(|it| Paused::new(cluster.node_process_id(it).unwrap())));
    wait_until("the voters are missed", || {
        get(http, "/v1/status").text().contains("majority of 5 placement voters")
    });
}
