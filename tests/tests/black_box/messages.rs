//! What the tools and the metrics tell an operator.

use std::io::{Read, Write};

use crate::binary::{TempDir, run};
use crate::cluster::{Cluster, wait_until};
use crate::http::get;
use crate::resp::words;
use crate::scripts::{create, eval};
use crate::standalone::Standalone;

#[test]
#[ignore = "ci"]
fn listings_say_what_exists() {
    let node = Standalone::start(&[]);
    create(&mut node.connect(), "orders", "raft PARTITIONER range");
    let address = &*format!("--address=127.0.0.1:{}", node.resp_port);
    let file = &*node.path("backup").display().to_string();
    let text = |words: &[&str]| {
        Vec::from_iter(String::from_utf8(run(words).out).unwrap().split_whitespace()).join(" ")
    };
    for (words, expected) in [
        (
            &["cluster", "status", address][..],
            "keyspace orders shard slots leader voters lag pending 0 none",
        ),
        (&["keyspace", "show", "orders", address], "only 1 of 3 replicas"),
    ] {
        assert!(text(words).contains(expected), "{}", text(words));
    }
    run(&["snapshot", "create", "--to", file, address]);
    let contents = text(&["snapshot", "verify", file]);
    assert!(
        contents.contains("default 0 paxos 0")
            && contents.contains("shared 2 primary-replica only the settings"),
        "{contents}"
    );
}

#[test]
#[ignore = "ci"]
fn status_cluster_nodes_and_the_console_show_the_same_counts() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 3);
    create(&mut cluster.connect(1), "orders", "raft SHARDS 4");
    create(&mut cluster.connect(1), "carts", "multi-master SHARDS 4");
    let address = &*format!("--address=127.0.0.1:{}", cluster.port);
    // A leader may change between two requests.
    wait_until("the counts agree", || {
        let [status, nodes] = [&["status", address][..], &["cluster", "nodes", address]]
            .map(|words| String::from_utf8(run(words).out).unwrap());
        let [totals, members] =
            ["/v1/status", "/v1/nodes"].map(|it| get(cluster.http_port_of(1), it).json());
        let shows = |text: &str, member: &serde_json::Value, field: &str| {
            let row = text.lines().find(|it| it.starts_with(member["name"].as_str().unwrap()));

            row.and_then(|row| row.split_whitespace().nth(2)) == Some(&member[field].to_string())
        };
        let total = &totals["shards"];
        let members = members["nodes"].as_array().unwrap();
        status.starts_with(&format!("3 nodes, {total} shards, {total} with a leader"))
            && members
                .iter()
                .all(|it| shows(&status, it, "leaders") && shows(&nodes, it, "replicas"))
    });
}

#[test]
#[ignore = "ci"]
fn an_empty_configuration_gets_a_warning_and_a_headers_file_may_be_utf_16() {
    let dir = TempDir::new();
    let [empty, headers] = ["empty", "headers"].map(|it| dir.path.join(it).display().to_string());
    std::fs::write(&empty, "\n").unwrap();
    std::fs::write(
        &headers,
        Vec::from_iter("\u{feff}A: b\r\n".encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    let setting = format!("--set=log.otlp.headers_file={headers}");
    let check = || {
        run(&["config", "check", &empty, "--set=log.otlp.endpoint=http://127.0.0.1:1", &setting])
            .err
    };
    assert!(check().contains("is empty") && !check().contains("Line 1"), "{}", check());
    std::fs::write(&headers, "A").unwrap();
    assert!(check().contains("Line 1"), "{}", check());
}

#[test]
#[ignore = "ci"]
fn the_calls_and_the_stops_of_scripts_are_counted() {
    let node = Standalone::start(&["listen.resp_keyspace=cache"]);
    let client = &mut node.connect();
    eval(client, "for i = 1, 3 do redis.call('hset', KEYS[1], i, i) end", "Null");
    eval(client, "table.insert({}, -2^28, 1)", "instructions");
    assert!(words(client.ask("INFO commandstats")).contains("cmdstat_hset:calls=3,"));
    assert!(get(node.http_port, "/metrics").text().contains("evenkeel_scripts_stopped_total 1\n"));
}

#[test]
#[ignore = "ci"]
fn cancelled_calls_leave_their_connection_open() {
    let node = Standalone::start(&[]);
    let [headers, reset, settings, go_away] = [1, 3, 4, 7];
    let frame = |kind: u8, stream: u8, payload: &[u8]| {
        [
            &[0, 0, payload.len() as u8, kind, 5 * u8::from(kind == headers), 0, 0, 0, stream],
            payload,
        ]
        .concat()
    };
    let request = |stream| frame(headers, stream, b"\x82\x86\x04\x06/livez\x01\x09localhost");
    let cancelled =
        (1..201).step_by(2).flat_map(|it| [request(it), frame(reset, it, &[0, 0, 0, 8])].concat());
    let all = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(settings, 0, b""),
        cancelled.collect(),
        request(201),
    ];
    let mut socket = std::net::TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    let mut head = [0; 9];
    socket.write_all(&all.concat()).unwrap();
    while (head[3], head[8]) != (headers, 201) {
        socket.read_exact(&mut head).unwrap();
        assert_ne!(head[3], go_away);
        socket.read_exact(&mut vec![0; 256 * usize::from(head[1]) + usize::from(head[2])]).unwrap();
    }
}
