//! Tests both clients against a scripted node that sends fixed replies regardless of the request.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::thread::JoinHandle;
use std::time::Duration;

use evenkeel_runtime::{block_on, timeout};
use evenkeel_wire::reply::{Protocol, Reply};

use crate::blocking::BlockingClient;
use crate::client::{Client, Options};
use crate::cluster::{ClusterClient, moved_to};
use crate::error::ClientError;
use crate::snapshot::{SnapshotClient, SnapshotInfo, Step};

/// One step of a script: the node reads `request_size` bytes and then sends `reply`.
struct Exchange {
    request_size: usize,
    reply: &'static [u8],
}

const PING: usize = b"*1\r\n$4\r\nPING\r\n".len();

fn options(protocol: Protocol) -> Options {
    let connect_timeout = Duration::from_secs(5);
    Options { connect_timeout, reply_timeout: Duration::from_millis(300), protocol }
}

/// Starts a node that runs `script` on one connection and then closes it. The thread returns all
/// bytes received.
fn node(script: Vec<Exchange>) -> (SocketAddr, JoinHandle<Vec<u8>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let node = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("the test connects");
        let mut received = Vec::new();
        for exchange in script {
            let start = received.len();
            received.resize(start + exchange.request_size, 0);
            stream.read_exact(&mut received[start..]).expect("the client sends the whole request");
            // Send small chunks to exercise the reassembly of replies.
            for chunk in exchange.reply.chunks(3) {
                if stream.write_all(chunk).is_err() {
                    break; // The client has closed the connection.
                }
            }
        }
        received
    });
    (address, node)
}

/// Runs the same commands on both clients, each against a new node, and compares the results with
/// `expected`.
fn check(protocol: Protocol, script: &[(usize, &'static [u8])], expected: &[&str]) {
    let exchanges =
        || script.iter().map(|&(request_size, reply)| Exchange { request_size, reply }).collect();
    let show = |result: Result<Reply, ClientError>| match result {
        Ok(reply) => format!("{reply:?}"),
        Err(error) => format!("{} ({})", error_name(&error), error.is_outcome_unknown()),
    };

    let (address, node_of_async) = node(exchanges());
    let shown: Vec<_> = block_on(async {
        let mut client = match Client::connect_with(address, options(protocol)).await {
            Ok(client) => client,
            Err(error) => return vec![show(Err(error))],
        };
        let mut shown = Vec::new();
        for _ in expected {
            shown.push(show(client.command(&[b"PING"]).await));
        }
        client.close().await;
        shown
    });
    assert_eq!(shown, expected, "async");

    let (address, node_of_blocking) = node(exchanges());
    let shown: Vec<_> = match BlockingClient::connect_with(address, options(protocol)) {
        Ok(mut client) => expected.iter().map(|_| show(client.command(&[b"PING"]))).collect(),
        Err(error) => vec![show(Err(error))],
    };
    assert_eq!(shown, expected, "blocking");
    let received = node_of_async.join().expect("no panic");
    assert_eq!(
        received,
        node_of_blocking.join().expect("no panic"),
        "both clients send the same bytes"
    );
}

fn error_name(error: &ClientError) -> &'static str {
    match error {
        ClientError::Refused { .. } => "refused",
        ClientError::Disconnected { .. } => "disconnected",
        ClientError::TimedOut { .. } => "timed out",
        ClientError::Server(_) => "server",
        ClientError::Protocol { .. } => "protocol",
        ClientError::Tls { .. } => "tls",
    }
}

#[test]
fn replies_arrive_in_order_including_error_replies() {
    check(
        Protocol::Resp2,
        &[(PING, b"+PONG\r\n"), (PING, b"-ERR no\r\n"), (PING, b"*2\r\n:1\r\n$-1\r\n")],
        &[r#"Simple("PONG")"#, r#"Error("ERR no")"#, "Array([Integer(1), Null])"],
    );
}

#[test]
fn resp3_sends_hello_and_skips_push_messages() {
    let hello = b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n".len();
    check(
        Protocol::Resp3,
        &[(hello, b"%1\r\n+proto\r\n:3\r\n"), (PING, b">1\r\n+event\r\n#t\r\n")],
        &["Boolean(true)"],
    );
    check(Protocol::Resp3, &[(hello, b"-NOPROTO no\r\n")], &["server (false)"]);
}

#[test]
fn failures_report_whether_the_outcome_is_unknown() {
    let again = "disconnected (true)";
    check(Protocol::Resp2, &[(PING, b"+PO")], &["disconnected (true)", again]);
    check(Protocol::Resp2, &[(PING, b"HTTP/1.1 400\r\n")], &["protocol (true)", again]);
    // The node waits for more bytes than the client sends, so it neither replies nor closes the
    // connection.
    let (address, _node) = node(vec![Exchange { request_size: usize::from(u16::MAX), reply: b"" }]);
    let mut client = BlockingClient::connect_with(address, options(Protocol::Resp2));
    let result = client.as_mut().expect("the node is listening").command(&[b"PING"]);
    assert!(matches!(result, Err(ClientError::TimedOut { .. })), "{result:?}");
    let (address, _node) = node(vec![Exchange { request_size: usize::from(u16::MAX), reply: b"" }]);
    block_on(async {
        let client = Client::connect_with(address, options(Protocol::Resp2)).await;
        let result = client.expect("the node is listening").command(&[b"PING"]).await;
        assert!(matches!(result, Err(ClientError::TimedOut { .. })), "{result:?}");
    });
}

#[test]
fn refused_connection_has_a_known_outcome() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    drop(listener);
    let error = BlockingClient::connect(address).expect_err("no node is listening");
    assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    let error = block_on(Client::connect(address)).expect_err("no node is listening");
    assert_eq!(error.to_string(), format!("cannot connect to {address}"));
    assert!(!error.is_outcome_unknown());
}

#[test]
fn a_timeout_reply_has_an_unknown_outcome() {
    let is_unknown = |text: &str| ClientError::Server(text.to_owned()).is_outcome_unknown();
    assert!(is_unknown("TIMEOUT no quorum answered in time"));
    assert!(!is_unknown("CLUSTERDOWN no leader answered in time"));
    assert!(!is_unknown("ERR syntax error"));
}

#[test]
fn pipeline_returns_all_replies() {
    let (address, node) =
        node(vec![Exchange { request_size: 3 * PING, reply: b":1\r\n:2\r\n:3\r\n" }]);
    let replies = block_on(async {
        let mut client = Client::connect(address).await.expect("the node is listening");
        client.pipeline(&[&[b"PING"], &[b"PING"], &[b"PING"]]).await.expect("the node replies")
    });
    assert_eq!(replies, [1, 2, 3].map(Reply::Integer));
    assert_eq!(node.join().expect("no panic"), b"*1\r\n$4\r\nPING\r\n".repeat(3));
}

#[test]
fn reply_to_a_cancelled_command_is_skipped() {
    let (address, node) =
        node(vec![Exchange { request_size: 2 * PING, reply: b"+LATE\r\n+PONG\r\n" }]);
    block_on(async {
        let mut client = Client::connect(address).await.expect("the node is listening");
        let cancelled = timeout(Duration::from_millis(20), client.command(&[b"PING"])).await;
        assert!(cancelled.is_err(), "the node waits for a second command");
        let reply = client.command(&[b"PING"]).await.expect("the node replies");
        assert_eq!(reply, Reply::simple("PONG"));
    });
    node.join().expect("no panic");
}

#[test]
fn cluster_client_follows_redirects() {
    let (leader, leader_node) = node(vec![
        Exchange { request_size: PING, reply: b"+PONG\r\n" },
        Exchange { request_size: PING, reply: b"+PONG\r\n" },
    ]);
    let moved: &'static [u8] = format!("-MOVED 1 {leader}\r\n").leak().as_bytes();
    let (seed, seed_node) = node(vec![Exchange { request_size: PING, reply: moved }]);
    let unused = {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.local_addr().expect("bound")
    };
    block_on(async {
        let seeds = vec![unused, seed];
        let mut client = ClusterClient::new(seeds, options(Protocol::Resp2));
        for _ in 0..2 {
            let reply = client.command(&[b"PING"]).await.expect("the leader answers");
            assert_eq!(reply, Reply::simple("PONG"));
        }
        let mut client = ClusterClient::new(vec![unused], options(Protocol::Resp2));
        let error = client.command(&[b"PING"]).await.expect_err("no node is listening");
        assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    });
    seed_node.join().expect("no panic");
    leader_node.join().expect("no panic");
}

#[test]
fn redirect_address_parses_with_or_without_brackets() {
    let moved = |address: &str| moved_to(&format!("MOVED 3999 {address}"));
    assert_eq!(moved("127.0.0.1:7002"), "127.0.0.1:7002".parse().ok());
    assert_eq!(moved("2001:db8::1:7002"), "[2001:db8::1]:7002".parse().ok());
    assert_eq!(moved("[2001:db8::1]:7002"), "[2001:db8::1]:7002".parse().ok());
    assert_eq!([moved("nowhere"), moved(":7002"), moved_to("ERR no")], [None; 3]);
}

/// The first node is unreachable. The second sends every kind of snapshot reply, and the client
/// must report each correctly.
#[test]
fn snapshot_client_fails_over_and_reports_each_result() {
    // A port that was free a moment ago may belong to another test by now.
    let unreachable_address = ([127, 0, 0, 1], 1).into();
    let begin = b"*4\r\n$8\r\nEVENKEEL\r\n$8\r\nSNAPSHOT\r\n$5\r\nBEGIN\r\n$1\r\n7\r\n".len();
    let next =
        b"*5\r\n$8\r\nEVENKEEL\r\n$8\r\nSNAPSHOT\r\n$4\r\nNEXT\r\n$1\r\nt\r\n$1\r\n0\r\n".len();
    let snapshot: &[u8] = b"*14\r\n$5\r\ntoken\r\n$1\r\nt\r\n$5\r\nshard\r\n:7\r\n$8\r\nposition\r\n:9\r\n\
        $8\r\ntaken_ms\r\n:5\r\n$7\r\ncluster\r\n$2\r\nff\r\n$5\r\nepoch\r\n:3\r\n$6\r\nshards\r\n:8\r\n";
    let script = [
        (begin, snapshot),
        (next, b"$3\r\nabc\r\n"),
        (next, b"$-1\r\n"),
        (next, b"-NOSNAPSHOT the snapshot was released\r\n"),
        (next, b"-ERR no\r\n"),
        (begin, b"*2\r\n$5\r\ntoken\r\n$1\r\nt\r\n"),
    ];
    let (address, node) =
        node(script.map(|(request_size, reply)| Exchange { request_size, reply }).into());
    block_on(async {
        let retry_timeout = Duration::from_secs(5);
        let mut client = SnapshotClient::new(
            vec![unreachable_address, address],
            options(Protocol::Resp2),
            retry_timeout,
        );
        let snapshot = client.begin(7).await.expect("the second node answers");
        let expected = SnapshotInfo {
            token: "t".into(),
            shard: 7,
            position: 9,
            taken_ms: 5,
            cluster: 255,
            epoch: 3,
            shard_count: 8,
        };
        assert_eq!(snapshot, expected);
        assert_eq!(client.next(&snapshot, 0).await.expect("a part"), Step::Part("abc".into()));
        assert_eq!(client.next(&snapshot, 1).await.expect("the end"), Step::Done);
        let reason = "the snapshot was released".to_string();
        assert_eq!(client.next(&snapshot, 2).await.expect("a `Gone` result"), Step::Gone(reason));
        assert_eq!(error_name(&client.next(&snapshot, 2).await.expect_err("refused")), "server");
        assert_eq!(error_name(&client.begin(7).await.expect_err("malformed reply")), "server");
    });
    node.join().expect("the script completed");
}
