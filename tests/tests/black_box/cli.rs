//! Tests of the listeners of `evenkeel up`, of shell completions, and of the client variables.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;

use crate::backup_keyspaces::exits_with;
use crate::binary::{TempDir, command, evenkeel, run, to_result};
use crate::cluster::{Cluster, free_ports};
use crate::programs::{output_of, program};
use crate::serve::wait_until_serving;
use crate::standalone::Standalone;

mod bench;
mod secure;

#[test]
#[ignore = "ci"]
fn up_opens_http_and_thrift_ports_and_replaces_a_busy_one() {
    let temp = TempDir::new();
    let port = free_ports(3);
    let _busy = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 1_000)).unwrap();
    let cluster = Cluster::start_on(port, &temp.path, 2, &["--set", "cluster.shards=4"]);
    let http = [1, 2].map(|node| cluster.http_port_of(node));
    let thrift = [1, 2].map(|node| cluster.thrift_port_of(node));
    assert_eq!(http, [port + 1_002, port + 1_001], "node 1 leaves node 2 its port");
    assert_eq!(thrift, [port + 2_000, port + 2_001]);
    for port in http.into_iter().chain(thrift) {
        assert!(cluster.instructions.contains(&format!(":{port}")), "{}", cluster.instructions);
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
    assert!(cluster.instructions.contains(&format!("http://127.0.0.1:{}/", http[0])));
    assert_eq!(cluster.stop().code(), Some(0));
}

#[test]
#[ignore = "ci"]
fn up_turns_a_listener_off_or_moves_it_as_told() {
    let temp = TempDir::new();
    let port = free_ports(4);
    let thrift = format!("listen.thrift=127.0.0.1:{}", port + 2);
    let settings = ["--set", "listen.http=null", "--set", &thrift, "--set", "cluster.shards=4"];
    let cluster = Cluster::start_on(port, &temp.path, 2, &settings);
    assert_eq!(cluster.listen_port_of(1, "http"), None);
    assert!(!cluster.instructions.contains("console"), "{}", cluster.instructions);
    assert_eq!([1, 2].map(|node| cluster.thrift_port_of(node)), [port + 2, port + 3]);
    drop(cluster);

    // With three nodes, the first Thrift port is node 3's client port.
    let dir = temp.path.join("three");
    let port = port.to_string();
    let result = run(&["up", "--dir", dir.to_str().unwrap(), "--port", &port, "--set", &thrift]);
    assert_eq!(result.code, Some(2), "{}", result.err);
    assert!(result.err.contains("`listen.thrift`") && !dir.exists(), "{}", result.err);
}

#[test]
#[ignore = "ci"]
fn completions_are_printed_for_each_shell_and_work_in_bash() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        assert!(exits_with(0, run(&["completions", shell])).contains("backup-key-file"), "{shell}");
    }
    assert!(exits_with(2, run(&["completions", "csh"])).contains("bash"));

    let Some(bash) = program("bash") else { return };
    let script = r#"eval "$("$0" completions bash)"
        COMP_WORDS=(evenkeel snapshot re) COMP_CWORD=2
        _evenkeel evenkeel re snapshot
        echo "${COMPREPLY[@]}""#;
    assert_eq!(output_of(Command::new(bash).args(["-c", script]).arg(evenkeel())), "restore\n");
}

#[test]
fn client_variables_direct_commands_and_do_not_disturb_a_node() {
    let node = Standalone::start(&[]);
    wait_until_serving(node.resp_port);
    let address = format!("127.0.0.1:{}", node.resp_port);
    let with = |address: &str, arguments: &[&str]| {
        // A node without authentication accepts any token.
        let variables = [("EVENKEEL_ADDRESS", address), ("EVENKEEL_TOKEN", "not-for-display")];
        to_result(command().envs(variables).args(arguments).output().unwrap())
    };
    assert_eq!(exits_with(0, with(&address, &["get", "ready"])), "1");
    assert_eq!(exits_with(0, with("invalid", &["get", "ready", "--address", &address])), "1");
    assert!(exits_with(2, with("invalid", &["get", "ready"])).contains("EVENKEEL_ADDRESS"));
    for help in [&["get", "--help"][..], &["bench", "load", "--help"]] {
        let text = exits_with(0, with(&address, help));
        assert!(text.contains("EVENKEEL_TOKEN") && !text.contains("not-for-display"), "{text}");
    }

    let names = ["ADDRESS", "TLS", "CA_FILE", "CERT_FILE", "KEY_FILE", "TOKEN_FILE", "TOKEN"];
    let variables = names.map(|name| (format!("EVENKEEL_{name}"), "1"));
    let shown = to_result(command().envs(variables).args(["config", "show"]).output().unwrap());
    assert_eq!((shown.code, &*shown.err), (Some(0), ""));
}
