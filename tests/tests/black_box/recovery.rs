//! Rebuilds a hardened cluster from one backup.

use std::fs;

use crate::binary::{TempDir, run, to_result};
use crate::cluster::{Cluster, wait_until};
use crate::http::request;
use crate::standalone::Standalone;

const DURABLE: [&str; 3] = ["paxos", "raft", "multi-master"];
const HARDENED: [&str; 4] = [
    "--set=cluster.shards=4",
    "--set=firewall.user_request_rate_max=20",
    "--set=firewall.disabled_commands=[SCAN, KEYS, FLUSHALL]",
    "--set=cluster.request_timeout_ms=10000",
];

/// Repeats a command until it succeeds, because the rate limit can refuse it.
fn cli(cluster: &Cluster, token: &str, line: &str) -> String {
    let mut output = String::new();
    wait_until(line, || {
        let mut command = cluster.admin_command();
        let result =
            to_result(command.env("EVENKEEL_TOKEN", token).args(line.split(' ')).output().unwrap());
        output = String::from_utf8(result.out).unwrap();
        let is_done = result.code == Some(0) || result.err.contains("exists");
        assert!(is_done || !line.starts_with("snapshot"), "{line}: {}", result.err);
        if !is_done {
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        is_done
    });
    output.trim().to_owned()
}

#[test]
#[ignore = "ci"]
fn an_old_api_key_reads_its_data_in_a_rebuilt_cluster() {
    let temp = TempDir::new();
    let [file, exported] = ["backup", "export"].map(|it| temp.path.join(it).display().to_string());
    let old = Cluster::start_secure(&temp.path.join("old"), 3, &HARDENED);
    let admin = |cluster: &Cluster, line: &str| cli(cluster, &cluster.admin_key(), line);
    for mode in DURABLE.iter().chain(&["primary-replica", "local"]) {
        admin(&old, &format!("keyspace create {mode} --replication {mode}"));
    }
    admin(&old, "auth role set carts --grant read,write:*:cart");
    admin(&old, "auth user set shop --role carts");
    let key = admin(&old, "auth key create shop");
    for mode in DURABLE {
        cli(&old, &key, &format!("set cart in-{mode} --keyspace {mode}"));
    }
    let key_count = admin(&old, "auth key list").matches("shop").count();
    let accounts = &format!("1 users, 1 roles and {key_count} API keys");
    assert!(admin(&old, &format!("snapshot create --to {file}")).contains(accounts));
    old.stop();
    let data = temp.path.join("old/node-1/data");
    assert_eq!(run(&["export", data.to_str().unwrap(), "--to", &exported]).code, Some(0));
    assert!(
        String::from_utf8_lossy(&run(&["snapshot", "verify", &exported]).out).contains(accounts)
    );
    fs::remove_dir_all(temp.path.join("old")).unwrap();

    let new = Cluster::start_secure(&temp.path.join("new"), 3, &HARDENED);
    let restore = |options: &str| admin(&new, &format!("snapshot restore {file}{options}"));
    assert!(restore("").contains(&format!("restored {accounts}")));
    for mode in DURABLE {
        assert_eq!(cli(&new, &key, &format!("get cart --keyspace {mode}")), format!("in-{mode}"));
    }
    for mode in ["primary-replica", "local"] {
        cli(&new, &key, &format!("set cart new --keyspace {mode}"));
    }

    admin(&new, "auth user delete shop");
    assert!(restore(" --replace").contains("API keys were not restored"));
    assert!(!admin(&new, "auth user list").contains("shop"));
    restore(" --merge --accounts replace");
    assert_eq!(cli(&new, &key, "get cart --keyspace raft"), "in-raft");
}

#[test]
#[ignore = "ci"]
fn no_tag_repeats_in_another_cluster_or_after_a_restore() {
    let temp = TempDir::new();
    let file = temp.path.join("backup").display().to_string();
    let mut tags = Vec::new();
    for (id, action) in
        [(1, &["create", "--to"][..]), (1, &["restore"]), (2, &["create", "--force", "--to"])]
    {
        let node = Standalone::start_in(TempDir::new(), &[&format!("cluster.id={id}")]);
        let address = format!("127.0.0.1:{}", node.resp_port);
        assert_eq!(
            run(&[&["snapshot"], action, &[&file, "--address", &address]].concat()).code,
            Some(0)
        );
        let put = |headers: &[(&str, &str)]| {
            request(node.http_port, "PUT", "/v1/keyspaces/default/keys/k", headers, b"v").unwrap()
        };
        for _ in 0..10 {
            let tag = put(&[]).header("etag").unwrap().to_owned();
            assert!(!tags.contains(&tag), "{tag} in {tags:?}");
            tags.push(tag);
        }
        assert_eq!(put(&[("if-match", &format!("W/{}", tags.last().unwrap()))]).status, 204);
    }
}
