//! Leases to fill a cache. The simulator checks them under faults.

use std::process::Command;

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::http::request;
use crate::programs::{node_js, output_of, python_program};
use crate::resp::{Resp, check, words};
use crate::scripts::{create, eval};
use crate::standalone::Standalone;
use crate::transactions::exec;

#[track_caller]
fn lease(client: &mut Resp, arguments: &str) -> String {
    let crate::resp::Reply::Array(mut parts) = client.ask(&format!("GETLEASE {arguments}")) else {
        panic!("{arguments}")
    };
    assert!(format!("{:?}", parts[0]).contains("fill"), "{arguments}: {parts:?}");
    words(parts.remove(2))
}

#[test]
#[ignore = "ci"]
fn every_write_ends_a_lease() {
    let dir = TempDir::new();
    let cluster = Cluster::start_small(&dir.path, 3);
    create(&mut cluster.connect(1), "own", "local");
    for (node, keyspace) in [(1, "cache"), (1, "own"), (1, "shared"), (2, "shared"), (2, "default")]
    {
        let client = &mut crate::primary_replica::select(&cluster, node, keyspace);
        if keyspace == "shared" {
            crate::primary_replica::wait_until_settled(client);
        }
        let writes = "DEL k|SET k 1|MSET a 1 k 2|SETNX k 1|PEXPIRE k 999999 LT|FLUSHDB|FLUSHALL|MULTI;DEL k;EXEC|\
                      MULTI;GET a;GET b;PEXPIRE k 999999 LT;EXEC|MULTI;SET a 1;SET k 1;EXEC|EVAL redis.call('del','k') 0";
        for (write, before) in
            writes.split('|').flat_map(|it| [(it, "DEL k"), (it, "SET k old EX 100")])
        {
            client.ask(before);
            let token = lease(client, "k 90000 REFRESH 200000");
            check(
                client,
                "GETLEASE k 1 REFRESH 200000 BLOCK 5",
                if before == "DEL k" { "wait" } else { "stale" },
            );
            write.split(';').for_each(|it| drop(client.ask(it)));
            check(
                client,
                &format!("SETLEASE k {token} after-{}", write.replace(' ', "-")),
                "Integer(0)",
            );
        }
        let token = lease(client, "k 90000");
        // With consensus, a copy to another shard would end the lease on its source too.
        ["SETLEASE k 1 x", "DELLEASE k 1", "COPY k {k}a"]
            .iter()
            .for_each(|it| check(client, it, "Integer(0)"));
        check(client, &format!("DELLEASE k {token}"), "Integer(1)");
        lease(client, "k 20");
        let token = lease(client, "k 90000 BLOCK 9000");
        client.send("GETLEASE k 1 BLOCK 9000");
        check(client, &format!("SETLEASE k {token} {} EX 100", "x".repeat(2 << 20)), "hit");
        client.reply().unwrap();
        check(client, "PERSIST k", "Integer(1)");
        check(client, "GETLEASE k 1 REFRESH 200000", "hit");
    }
}

#[test]
#[ignore = "ci"]
fn leases_are_bounded_and_refused_where_they_cannot_work() {
    let node = Standalone::start(&["keyspaces.cache.memory_max=1MiB"]);
    let client = &mut node.connect();
    create(client, "carts", "multi-master");
    check(client, "SELECT carts", "OK");
    check(client, "GETLEASE k 1", "multi-master");
    ["SELECT cache", "SADD set 1"].iter().for_each(|it| drop(client.ask(it)));
    check(client, "GETLEASE set 1", "WRONGTYPE");
    check(client, "GETLEASE k 0", "1 to 3600000 ms");
    check(client, "SETLEASE k 1 x NX GET", "syntax");
    eval(client, "return redis.call('getlease', 'k', 1)", "transactions and scripts");
    exec(client, "GETLEASE k 1", "EXECABORT");
    let tokens = Vec::from_iter((0..2000).map(|key| lease(client, &format!("{key} 90000"))));
    check(client, &format!("SETLEASE 0 {} x", tokens[0]), "Integer(0)");
    check(client, &format!("SETLEASE 1999 {} x", tokens[1999]), "Integer(1)");
    wait_until("the leases are counted", || {
        words(client.ask("INFO everything")).contains("fill_leases:2000")
    });
}

#[test]
#[ignore = "ci"]
fn a_waiter_gets_a_refused_fill_only_if_its_lease_is_later_than_the_wait() {
    let node = Standalone::start(&[]);
    for keyspace in ["default", "cache"] {
        let client = &mut node.connect();
        check(client, &format!("SELECT {keyspace}"), "OK");
        let early = lease(client, "k 90000 ID 7");
        assert_eq!(lease(client, "k 90000 ID 7"), early);
        let waiting = words(client.ask("GETLEASE k 90000 TICKET 0"));
        let again = format!("GETLEASE k 90000 TICKET {}", waiting.rsplit(' ').next().unwrap());
        client.ask("DEL k");
        let late = lease(client, "k 90000");
        check(client, &format!("SETLEASE k {early} early"), "Integer(0)");
        check(client, &again, "wait");

        client.ask("DEL k");
        lease(client, "k 90000");
        check(client, &format!("SETLEASE k {late} late"), "Integer(0)");
        assert!(words(client.ask(&again)).contains(" late "));
        check(client, "GETLEASE k 90000 BLOCK 20", "wait");
        check(client, "EXISTS k", "Integer(0)");
    }
}

#[test]
fn rest_has_leases() {
    let node = Standalone::start(&[]);
    let call = |method, query: &str| {
        request(
            node.http_port,
            method,
            &format!("/v1/keyspaces/shared/leases/a/b?{query}"),
            &[],
            if method == "PUT" { b"new" } else { b"" },
        )
        .unwrap()
    };
    assert_eq!(call("POST", "lease_ms=0").status, 400);
    for method in ["DELETE", "PUT"] {
        let token =
            format!("token={}", call("POST", "lease_ms=90000").json()["token"].as_str().unwrap());
        assert_eq!(call("POST", "block_ms=5").json()["state"], "wait");
        assert_eq!([(); 2].map(|()| call(method, &token).status), [204, 412]);
    }
    assert_eq!(
        call("POST", "refresh_ms=5").json(),
        serde_json::json!({"state": "hit", "value": "new"})
    );
}

#[test]
#[ignore = "ci"]
fn the_recipes_compute_a_value_once() {
    let (Some(python), Some(mut js)) = (python_program("python"), node_js()) else { return };
    let node = Standalone::start(&[]);
    let page = include_str!("../../../docs/reference/leases.md");
    let recipe = |language| page.split("```").find_map(|it| it.strip_prefix(language)).unwrap();
    let port = node.resp_port.to_string();
    output_of(Command::new(python).args(["clients/lease_recipe.py", &port, recipe("python\n")]));
    output_of(js.args(["clients/lease_recipe.cjs", &port, recipe("js\n")]));
}

#[test]
#[ignore = "ci"]
fn one_of_200_clients_recomputes_and_no_stale_value_survives_a_failover() {
    let dir = TempDir::new();
    let port = free_ports(6).to_string();
    let result = run(&[
        "bench",
        "leases",
        "--rounds",
        "0",
        "--port",
        &port,
        "--dir",
        dir.path.to_str().unwrap(),
    ]);
    let output = String::from_utf8_lossy(&result.out);
    assert!(
        output.contains("Leases: 1 of 200")
            && output.contains("Leases: 0 of ")
            && output.ends_with(" 0 stale values stay cached\n"),
        "{output}"
    );
}

#[test]
#[ignore = "ci"]
fn a_wait_ends_with_its_connection() {
    let node = Standalone::start(&["listen.resp_keyspace=cache"]);
    let holder = &mut node.connect();
    let mut waiter = node.connect();
    let token = lease(holder, "k 900000");
    check(&mut waiter, "CLIENT SETNAME waiter", "OK");
    waiter.send("GETLEASE k 900000 BLOCK 900000");
    drop(waiter);
    wait_until("the client is gone", || !words(holder.ask("CLIENT LIST")).contains("waiter"));
    check(holder, &format!("DELLEASE k {token}"), "Integer(1)");
    lease(holder, "k 1");
}

#[test]
#[ignore = "ci"]
fn a_refused_fill_keeps_a_value_on_disk() {
    let node = Standalone::start(&[
        "listen.resp_keyspace=cache",
        "keyspaces.cache.memory_max=1MiB",
        "keyspaces.cache.disk_max=64MiB",
    ]);
    let client = &mut node.connect();
    for key in 0..600 {
        client.ask(&format!("SET {key} {key:04000}"));
        client.ask(&format!("MGET {key} {key}"));
    }
    for key in 100..130 {
        let before = client.ask(&format!("EXISTS {key} other"));
        check(client, &format!("SETLEASE {key} 1 v"), "Integer(0)");
        assert_eq!(client.ask(&format!("EXISTS {key}")), before);
    }
}
