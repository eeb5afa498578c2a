//! `evenkeel import` from real servers and their RDB files.

use std::process::Command;

use crate::binary::{TempDir, evenkeel};
use crate::cluster::Cluster;
use crate::primary_replica::{select, wait_until_settled};
use crate::programs::{output_of, python_program, redis_server};
use crate::standalone::Standalone;

fn import_from(name: &str) {
    let (Some(python), Some((server, _))) = (python_program("python"), redis_server(name)) else {
        return;
    };
    let node = Standalone::start(&[]);
    let mut command = Command::new(python);
    command.arg("clients/redis_import.py").arg(evenkeel()).arg(node.resp_port.to_string());
    assert!(output_of(command.arg(server).arg("600")).ends_with("all passed\n"));
}

#[test]
#[ignore = "ci"]
fn keys_from_redis_are_imported_unchanged() {
    import_from("redis-server");
}

#[test]
#[ignore = "ci"]
fn keys_from_valkey_are_imported_unchanged() {
    import_from("valkey-server");
}

#[test]
#[ignore = "ci"]
fn valkey_is_followed_while_a_node_is_killed_and_takes_the_keys_back() {
    let (Some(python), Some((server, _))) =
        (python_program("python"), redis_server("valkey-server"))
    else {
        return;
    };
    let dir = TempDir::new();
    let cluster = Cluster::start(&dir.path, 3);
    wait_until_settled(&mut select(&cluster, 2, "shared"));
    let mut command = Command::new(python);
    command
        .args(["-B", "clients/redis_follow.py"])
        .arg(evenkeel())
        .arg(cluster.port_of(2).to_string())
        .arg(server);
    assert!(
        output_of(command.arg(cluster.port_of(1).to_string()).arg("300")).ends_with("all passed\n")
    );
}
