//! Users, roles and API keys in a cluster of several nodes.

use std::fs;

use super::{
    ADMIN_KEY, Nodes, admin_key_setting, ask, assert_has, cli, create_key, log_in, manage, stdout,
    text, wait_for_logout,
};
use crate::binary::run;
use crate::cluster::wait_until;
use crate::resp::Resp;

fn start_all(nodes: &mut Nodes, settings: &[&str]) {
    let count = nodes.processes.len() as u16;
    (0..count).for_each(|node| nodes.spawn(node, settings));
    (0..count).for_each(|node| nodes.wait_for(node));
}

/// Logs in on three nodes. An overloaded node may learn of a key late, or only after its expiry.
fn connect_all(nodes: &Nodes, key: &str) -> [Resp; 3] {
    [0, 1, 2].map(|node| {
        let mut connection = nodes.connect(node);
        wait_until("the node knows the key", || {
            let reply = ask(&mut connection, &format!("AUTH {key}"));
            reply == "OK" || reply.contains("has expired")
        });
        connection
    })
}

#[test]
#[ignore = "ci"]
fn changes_reach_the_open_connections_of_every_node() {
    let mut nodes = Nodes::new(3);
    let admin_key = admin_key_setting(&nodes.temp);
    start_all(&mut nodes, &["auth.enabled=true", &admin_key]);
    // All three nodes create the system keyspace and change the document at the same time.
    std::thread::scope(|scope| {
        for node in 0..3 {
            let mut admin = log_in(nodes.connect(node), ADMIN_KEY);
            scope.spawn(move || {
                (0..2).for_each(|it| drop(manage(&mut admin, &format!("USER SET u{node}-{it}"))));
            });
        }
    });
    let mut admin = log_in(nodes.connect(0), ADMIN_KEY);
    assert_eq!(manage(&mut admin, "USER LIST")["users"].as_array().unwrap().len(), 6);

    manage(&mut admin, "ROLE SET carts read:cache");
    manage(&mut admin, "USER SET shop carts");
    let key = create_key(&mut admin, "shop");
    let mut clients = connect_all(&nodes, &key);
    clients.iter_mut().for_each(|client| assert_has(&ask(client, "GET key"), "NOPERM"));
    manage(&mut admin, "ROLE SET carts read:*");
    for client in &mut clients {
        wait_until("the grant applies", || ask(client, "GET key") == "null");
    }

    let expiring = create_key(&mut admin, "shop TTL-MS 3000");
    let mut expiring_clients = connect_all(&nodes, &expiring);
    manage(&mut admin, &format!("KEY REVOKE {}", &key[3..19]));
    clients.iter_mut().chain(&mut expiring_clients).for_each(wait_for_logout);
    assert_has(&ask(&mut nodes.connect(1), &format!("AUTH {key}")), "revoked");
    assert_has(&ask(&mut nodes.connect(2), &format!("AUTH {expiring}")), "has expired");
}

#[test]
#[ignore = "ci"]
fn a_node_without_a_quorum_authenticates_from_its_encrypted_copy() {
    let mut nodes = Nodes::new(3);
    let admin_key = admin_key_setting(&nodes.temp);
    let [old_root, new_root] = ["old.key", "new.key"].map(|name| nodes.path(name));
    let [old, new] = [&old_root, &new_root].map(|file| {
        stdout(run(&["key", "new", file]));
        format!("storage.encryption_key_file={file}")
    });
    let [old, new] = [&old, &new].map(|root| ["auth.enabled=true", &admin_key, root]);
    start_all(&mut nodes, &old);
    let mut admin = log_in(nodes.connect(0), ADMIN_KEY);
    manage(&mut admin, "USER SET warehouse read-write");
    let [kept, revoked] = [(); 2].map(|()| create_key(&mut admin, "warehouse"));
    let copy = nodes.path("n0/auth/accounts");
    let older_copy = fs::read(&copy).unwrap();
    assert!(!String::from_utf8_lossy(&older_copy).contains("warehouse"));
    manage(&mut admin, &format!("KEY REVOKE {revoked}"));
    wait_until("the copy is saved", || fs::read(&copy).unwrap() != older_copy);
    let check = |nodes: &Nodes| {
        let mut client = nodes.connect(0);
        assert_has(&text(client.ask(&format!("AUTH {revoked}"))), "WRONGPASS");
        assert_eq!(text(client.ask(&format!("AUTH {kept}"))), "OK");
        assert_eq!([ask(&mut client, "SELECT 1"), ask(&mut client, "SET a 1")], ["OK", "OK"]);
    };

    (1..3).for_each(|node| nodes.kill(node));
    check(&nodes);
    nodes.start(0, &old);
    check(&nodes);

    nodes.kill(0);
    fs::remove_file(&copy).unwrap();
    nodes.start(0, &old);
    assert_has(&text(nodes.connect(0).ask(&format!("AUTH {kept}"))), "LOADING");
    log_in(nodes.connect(0), ADMIN_KEY);

    // An older copy survives a rotation of the root key, and applies until the cluster answers.
    nodes.kill(0);
    fs::write(&copy, older_copy).unwrap();
    stdout(run(&["key", "rotate", &nodes.path("n0"), "--old", &old_root, "--new", &new_root]));
    nodes.start(0, &new);
    let mut outdated = log_in(nodes.connect(0), &revoked);
    nodes.start(1, &old);
    wait_for_logout(&mut outdated);
    check(&nodes);
}

#[test]
#[ignore = "ci"]
fn the_accounts_move_off_a_drained_node() {
    let mut nodes = Nodes::new(4);
    start_all(&mut nodes, &["cluster.mode=redirect"]);
    let mut admin = nodes.connect(0);
    manage(&mut admin, "USER SET shop read-only");
    let key = create_key(&mut admin, "shop");
    // The system keyspace has the id 2, so its first voters are the nodes 2, 3 and 0.
    stdout(cli(nodes.port, "cluster drain n3"));
    stdout(cli(nodes.port, "cluster remove n3"));
    nodes.kill(3);
    nodes.kill(2);
    manage(&mut admin, "USER SET shop read-write");
    nodes.start(1, &["cluster.mode=redirect", "auth.enabled=true"]);
    let mut client = log_in(nodes.connect(1), &key);
    wait_until("the role applies", || manage(&mut client, "WHOAMI")["roles"][0] == "read-write");
}
