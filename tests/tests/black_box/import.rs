//! `evenkeel import` from real servers and their RDB files.

use std::fs;
use std::process::Command;

use crate::backup_keyspaces::exits_with;
use crate::binary::{Process, TempDir, command, evenkeel, run, signal};
use crate::cluster::{Cluster, SPREAD_CACHE, wait_until};
use crate::primary_replica::{select, wait_until_settled};
use crate::programs::{output_of, python_program, redis_server};
use crate::resp::{check, words};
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
    let cluster = Cluster::start_with(&dir.path, 3, &[SPREAD_CACHE]);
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

#[test]
#[ignore = "ci"]
fn an_import_from_the_cluster_itself_is_refused_unless_it_copies_to_another_keyspace() {
    let dir = TempDir::new();
    let cluster = Cluster::start_with(&dir.path, 2, &["--set", "cluster.shards=4"]);
    let import = |source: u16, target: u16, options: &str| {
        let line =
            format!("import redis://127.0.0.1:{source} --address 127.0.0.1:{target} {options}");
        run(&Vec::from_iter(line.split_whitespace()))
    };
    check(&mut cluster.connect(1), "SET order 7", "OK");
    for source in [cluster.redis_port_of(1), cluster.redis_port_of(2), cluster.port_of(2)] {
        for options in ["--follow --replace", "--replace", "", "--follow --database 0=shared"] {
            let refusal = exits_with(2, import(source, cluster.port, options));
            assert!(refusal.contains("a node of the target cluster"), "{refusal}");
        }
    }
    // The source reports the import's own writes.
    let options = "--database 0=shared --accept source-writes";
    exits_with(0, import(cluster.redis_port_of(2), cluster.port, options));
    for keyspace in ["default", "shared"] {
        assert_eq!(words(select(&cluster, 1, keyspace).ask("GET order")), "7");
    }

    // These two have the same settings, apart from their ports.
    let [source, target] = [(); 2].map(|()| Standalone::start(&[]));
    check(&mut source.connect(), "SET order 8", "OK");
    exits_with(0, import(source.resp_port, target.resp_port, "--replace"));
    assert_eq!(words(target.connect().ask("GET order")), "8");
}

#[test]
#[ignore = "ci"]
fn replace_empties_a_database_that_the_source_does_not_use_only_on_request() {
    let [source, target] = [TempDir::new(), TempDir::new()];
    let clusters = [&source, &target]
        .map(|dir| Cluster::start_with(&dir.path, 1, &["--set", "cluster.shards=4"]));
    let [source, target] = &clusters;
    let import = |options: &str| {
        let [from, to] = [source.redis_port_of(1), target.port];
        let line = format!("import redis://127.0.0.1:{from} --address 127.0.0.1:{to} {options}");
        run(&Vec::from_iter(line.split_whitespace()))
    };
    check(&mut source.connect(1), "SET order new", "OK");
    check(&mut target.connect(1), "SET order old", "OK");
    let other = &mut crate::redis_port::connect(target, 1, 3);
    check(other, "SET session kept", "OK");

    let refusal = exits_with(2, import("--replace"));
    assert!(refusal.contains("`default-3`") && refusal.contains("--all-databases"), "{refusal}");
    assert_eq!(words(target.connect(1).ask("GET order")), "old");
    assert_eq!(words(other.ask("GET session")), "kept");

    exits_with(0, import("--replace --all-databases"));
    assert_eq!(words(target.connect(1).ask("GET order")), "new");
    assert_eq!(words(other.ask("DBSIZE")), "0");
}

#[test]
#[ignore = "ci"]
fn another_cluster_is_followed_until_the_operator_ends_the_import() {
    let dir = TempDir::new();
    let source = Cluster::start_small(&dir.path, 2);
    let target = Standalone::start(&[]);
    let writer = &mut source.connect(2);
    let reader = &mut target.connect();
    writer.ask_all((1..300).map(|number| format!("SET brief:{number} 1 PX {}", 500 * number)));
    writer.ask_all(
        ["XADD jobs 1 f v", "XGROUP CREATE jobs g 0", "XREADGROUP GROUP g c STREAMS jobs >"]
            .map(str::to_owned)
            .into_iter(),
    );
    let [from, to] = [source.port, target.resp_port].map(|port| format!("127.0.0.1:{port}"));
    let log = target.path("import.log");
    let mut import = Process::spawn(
        command()
            .args(["import", &format!("redis://{from}/0"), "--follow=1", "--address", &to])
            .stderr(fs::File::create(&log).unwrap()),
    );
    wait_until("a change is followed", || {
        let _count = writer.ask("INCR count");
        words(reader.ask("GET count")).parse().is_ok_and(|count: u32| 40 < count)
    });

    // The writer is connected to the other node.
    wait_until("the import says why it waits", || {
        fs::read_to_string(&log).unwrap().contains("nodes whose clients are unknown")
    });
    check(writer, "XACK jobs g 1", "Integer(1)");
    signal(import.id(), "USR1");
    assert!(import.wait().unwrap().success(), "{}", fs::read_to_string(&log).unwrap());
    check(writer, "EXISTS brief:299", "Integer(1)");
    for command in ["GET count", "PEXPIRETIME brief:299", "XPENDING jobs g"] {
        assert_eq!(reader.ask(command), writer.ask(command), "{command}");
    }
}
