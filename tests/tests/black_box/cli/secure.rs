//! Tests of `evenkeel up --secure`, and of TLS and authentication in the client commands.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::backup_keyspaces::exits_with;
use crate::binary::{CommandResult, TempDir, command, evenkeel, run, to_result};
use crate::cluster::{Cluster, first_success, wait_until};
use crate::programs::{output_of, program, python_program};
use crate::standalone::Standalone;

const FEW_SHARDS: [&str; 2] = ["--set", "cluster.shards=4"];

fn finish(command: &mut Command, words: &str) -> CommandResult {
    to_result(command.args(words.split(' ')).output().unwrap())
}

/// Runs the printed command for `name` in a shell, and returns whether its output has `expected`.
fn printed_command_works(instructions: &str, name: &str, expected: &str) -> bool {
    let line = instructions.lines().find(|line| line.contains(&format!(" {name} "))).unwrap();
    let line = match name {
        "evenkeel" => line.replacen(name, "\"$0\"", 1),
        "redis-cli" => format!("{line} INFO"),
        _ => line.to_owned(),
    };
    let mut shell = crate::binary::command_of("sh".as_ref());
    let output = shell.args(["-c", &line]).arg(evenkeel()).env("no_proxy", "*").output().unwrap();
    String::from_utf8_lossy(&output.stdout).contains(expected)
}

#[test]
#[ignore = "ci"]
fn the_printed_commands_work_with_the_admin_key_and_only_with_it() {
    let temp = TempDir::new();
    let cluster = Cluster::start_secure(&temp.path.join("it's a dir"), 1, &FEW_SHARDS);
    let key = cluster.admin_key();
    let printed = [&*cluster.ready, &cluster.instructions, &cluster.stderr()].concat();
    assert!(!printed.contains(&key) && !printed.contains("cannot check"), "{printed}");
    assert!(printed.contains(&format!("https://127.0.0.1:{}/", cluster.http_port_of(1))));
    for secret in ["admin.key", "tls/ca.key", "tls/node-1.key"] {
        let mode = fs::metadata(cluster.dir.join(secret)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{secret}");
    }

    let without_key = cluster.instructions.replace("$(cat ", "$(: ");
    let without_key = without_key.replace("--token-file", "#");
    for name in ["evenkeel", "redis-cli", "curl", "grpcurl"] {
        if name == "evenkeel" || program(name).is_some() {
            assert!(printed_command_works(&cluster.instructions, name, "node-1"), "{name}");
            assert!(!printed_command_works(&without_key, name, "node-1"), "{name}");
        }
    }
    if let Some(python) = python_program("python") {
        let mut script = Command::new(python);
        script.args(["clients/redis_py_secure.py", &cluster.port.to_string()]);
        output_of(script.arg(cluster.ca_file()).arg(cluster.admin_key_file()));
    }
}

#[test]
#[ignore = "ci"]
fn every_command_reaches_every_node_of_a_secure_cluster() {
    let temp = TempDir::new();
    let arguments = [&FEW_SHARDS[..], &["--mode", "redirect"]].concat();
    let cluster = Cluster::start_secure(&temp.path.join("cluster"), 3, &arguments);
    let admin =
        |words: &str| exits_with(0, finish(cluster.admin_command().current_dir(&temp.path), words));
    // With a leader on every node, the commands must follow redirects.
    for shard in 0..3 {
        admin(&format!("cluster transfer-leader {shard} node-{}", shard + 1));
    }
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for key in keys {
        admin(&format!("set {key} {key}"));
    }
    admin("keyspace create carts --replication multi-master --shards 2");
    wait_until("the keyspace takes writes", || {
        finish(&mut cluster.admin_command(), "set cart 1 --keyspace carts").code == Some(0)
    });
    admin("snapshot create --to backup");
    assert_eq!(admin(&format!("del {}", keys.join(" "))), "8\n");
    admin("snapshot restore backup --replace");
    assert_eq!(keys.map(|key| admin(&format!("get {key}"))), keys);
    assert_eq!(admin("scan").lines().count(), keys.len());
    first_success(|| finish(&mut cluster.admin_command(), "status"));
    for words in ["cluster nodes", "keyspace list", "scrub", "repair", "ttl a"] {
        admin(words);
    }
    for words in ["get a", "status", "keyspace list", "scrub", "snapshot create --to -"] {
        let result = finish(cluster.admin_command().env_remove("EVENKEEL_TOKEN"), words);
        assert!(exits_with(2, result).contains("--token-file"), "{words}");
    }
}

#[test]
#[ignore = "ci"]
fn a_user_without_admin_rights_can_use_the_data_commands() {
    let temp = TempDir::new();
    let cluster = Cluster::start_secure(&temp.path, 1, &FEW_SHARDS);
    exits_with(0, finish(&mut cluster.admin_command(), "auth user set app --role read-write"));
    let key = finish(&mut cluster.admin_command(), "auth key create app").out;
    let key = String::from_utf8(key).unwrap();
    let user = |words: &str| finish(cluster.admin_command().env("EVENKEEL_TOKEN", &key), words);
    wait_until("the key is accepted", || user("set a 1 --keyspace shared").code == Some(0));
    assert_eq!(exits_with(0, user("scan --keyspace shared")), "a\n");
    assert_eq!(exits_with(0, user("del a b --keyspace shared")), "1\n");
    for words in ["status", "snapshot create --to -"] {
        let message = exits_with(1, user(words));
        assert!(message.contains("NOPERM") && message.contains("has this permission"), "{message}");
    }
}

#[test]
#[ignore = "ci"]
fn a_secure_directory_stays_secure_and_gets_usable_certificates() {
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&temp.path, 1, &FEW_SHARDS);
    cluster.connect(1).ask("SET kept yes");
    assert_eq!(cluster.stop().code(), Some(0));
    let read = |name: &str| fs::read(temp.path.join(name)).unwrap();
    let files = ["admin.key", "tls/ca.pem", "tls/node-1.pem"];
    let check = |cluster: Cluster| {
        assert_eq!(exits_with(0, finish(&mut cluster.admin_command(), "get kept")), "yes");
        exits_with(2, finish(cluster.admin_command().env_remove("EVENKEEL_TOKEN"), "get kept"));
        assert_eq!(cluster.stop().code(), Some(0));
        files.map(read)
    };
    let first = check(Cluster::start_secure(&temp.path, 1, &FEW_SHARDS));
    assert!(check(Cluster::start_with(&temp.path, 1, &FEW_SHARDS)) == first, "a file changed");

    let port = crate::cluster::free_ports(1).to_string();
    let up = ["up", "--nodes", "1", "--port", &port, "--dir", temp.path.to_str().unwrap()];
    let refused = run(&[&up[..], &["--set", "auth.enabled=false"]].concat());
    assert!(exits_with(2, refused).contains("`auth.enabled`"));

    // With a validity of 0 days, a certificate expires at the end of the current second.
    let Some(openssl) = program("openssl") else { return };
    let mut renewed = first;
    for (name, unchanged) in [("node-1", [true, true, false]), ("ca", [true, false, false])] {
        let words = format!("x509 -in {name}.pem -key ca.key -days 0 -out expired.pem");
        output_of(Command::new(&openssl).args(words.split(' ')).current_dir(temp.path.join("tls")));
        let file = temp.path.join(format!("tls/{name}.pem"));
        fs::rename(file.with_file_name("expired.pem"), file).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(1100));
        let before = renewed;
        renewed = check(Cluster::start_with(&temp.path, 1, &FEW_SHARDS));
        assert_eq!([0, 1, 2].map(|index| renewed[index] == before[index]), unchanged, "{name}");
    }
}

#[test]
#[ignore = "ci"]
fn each_mistake_in_the_client_options_gets_its_remedy() {
    let temp = TempDir::new();
    let dir = temp.path.clone();
    let evenkeel = |words: &str| finish(command().current_dir(&dir), words);
    for words in ["ca --dir .", "node n --dir .", "client app --dir .", "ca --dir other"] {
        exits_with(0, evenkeel(&format!("certs {words}")));
    }
    exits_with(0, evenkeel("auth key new-admin admin.key"));
    let file = |key: &str, name: &str| format!("{key}_file={}", dir.join(name).display());
    let files = [("tls.cert", "n.pem"), ("tls.key", "n.key"), ("tls.ca", "ca.pem")];
    let files = files.map(|(key, name)| file(key, name));
    let admin_key = file("auth.admin_key", "admin.key");
    let others = ["auth.enabled=true", &admin_key, "tls.client_certificates=required"];
    let node = Standalone::start_in(temp, &[files.each_ref().map(String::as_str), others].concat());
    let set = |options: &str| {
        evenkeel(format!("set a b --address localhost:{} {options}", node.resp_port).trim_end())
    };
    let tls = "--ca-file ca.pem --cert-file app.pem --key-file app.key";
    wait_until("the node serves", || set(&format!("{tls} --token-file admin.key")).code == Some(0));

    let key = fs::read_to_string(dir.join("admin.key")).unwrap().trim().to_owned();
    let utf16 = format!("\u{feff}{key}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [key.clone().into_bytes(), format!("\u{feff}{key}\r\n\r\n").into_bytes(), utf16] {
        fs::write(dir.join("saved"), saved).unwrap();
        exits_with(0, set(&format!("{tls} --token-file saved")));
    }

    fs::write(dir.join("wrong"), format!("{key}x")).unwrap();
    fs::write(dir.join("empty"), "\n").unwrap();
    for (options, words) in [
        (String::new(), ["requires TLS", "--ca-file"]),
        ("--token-file admin.key".to_owned(), ["requires TLS", "--ca-file"]),
        ("--ca-file other/ca.pem".to_owned(), ["trusted CA", "--ca-file"]),
        ("--ca-file admin.key".to_owned(), ["cannot use", "admin.key"]),
        ("--key-file admin.key".to_owned(), ["needs --cert-file", "--token-file"]),
        (tls.to_owned(), ["NOAUTH", "--token-file"]),
        (format!("{tls} --token-file wrong"), ["WRONGPASS", "--token-file"]),
        (format!("{tls} --token-file empty"), ["`empty`", "it is empty"]),
        (format!("{tls} --token-file app.pem"), ["`app.pem`", "one line"]),
        (format!("{tls} --token-file {key}"), ["file name", "EVENKEEL_TOKEN"]),
    ] {
        let message = exits_with(2, set(&options));
        assert!(words.iter().all(|word| message.contains(word)), "{options}: {message}");
        assert!(!message.contains(&key), "{message}");
    }
    // The node closes the connection, and its alert may be lost. Nothing was sent in either case.
    let anonymous = set("--ca-file ca.pem");
    assert!(anonymous.code != Some(0) && !anonymous.err.contains("may have been"), "{anonymous:?}");
}
