//! The Thrift service, through Apache's Python client and through raw frames.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::binary::{TempDir, signal};
use crate::cluster::wait_until;
use crate::programs::{output_of, program, python_program};
use crate::resp::Reply;
use crate::standalone::Standalone;

/// The start of an exception and of a reply in the binary protocol.
const EXCEPTION: &[u8] = b"\x80\x01\0\x03";
const REPLY: &[u8] = b"\x80\x01\0\x02";

/// Generates the Python client, and runs a scenario of `thrift_client.py`.
fn run_python(node: &Standalone, scenario: &str, protocol: &str, arguments: &[&str]) {
    let (Some(compiler), Some(python)) = (program("thrift"), python_program("python")) else {
        return;
    };
    let mut generate = Command::new(compiler);
    generate.args(["-strict", "--gen", "py", "-out"]).arg(&node.temp.path);
    output_of(generate.arg("../proto/thrift/evenkeel.thrift"));
    let ports = [node.thrift_port, node.resp_port, node.http_port].map(|port| port.to_string());
    let mut client = Command::new(python);
    client.args(["clients/thrift_client.py", scenario, protocol]).args(ports).args(arguments);
    assert_eq!(output_of(client.env("PYTHONPATH", &node.temp.path)), "ok\n");
}

fn connect(node: &Standalone) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", node.thrift_port)).unwrap();
    // Shorter than the time for which the node waits for the rest of a frame.
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

#[expect(clippy::big_endian_bytes, reason = "Thrift is big-endian")]
fn with_size(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Returns a framed `get` in the binary protocol, whose request has these fields.
fn get(sequence_number: u8, fields: &[u8]) -> Vec<u8> {
    let header = b"\x80\x01\0\x01\0\0\0\x03get\0\0\0";
    with_size(&[header, &[sequence_number, 0x0c, 0, 1][..], fields, b"\0\0"].concat())
}

fn key_field(key: &str) -> Vec<u8> {
    [&b"\x0b\0\x01"[..], &with_size(key.as_bytes())].concat()
}

fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix).unwrap();
    let mut message = vec![0; prefix.iter().fold(0, |size, byte| size << 8 | usize::from(*byte))];
    stream.read_exact(&mut message).unwrap();
    message
}

fn ask_text(node: &Standalone, command: &str) -> String {
    let Reply::Bulk(text) = node.connect().ask(command) else { panic!("`{command}` failed") };
    String::from_utf8(text).unwrap()
}

#[test]
#[ignore = "ci"]
fn the_python_client_works_with_the_binary_protocol() {
    run_python(&Standalone::start(&[]), "data", "binary", &[]);
}

#[test]
#[ignore = "ci"]
fn the_python_client_works_with_the_compact_protocol() {
    run_python(&Standalone::start(&[]), "data", "compact", &[]);
}

#[test]
#[ignore = "ci"]
fn a_connection_has_the_permissions_of_its_credential_until_that_is_revoked() {
    let temp = TempDir::new();
    let key = "the-admin-key-of-the-thrift-test-0123";
    let path = temp.path.join("admin.key");
    let mut options = fs::File::options();
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(&path).unwrap().write_all(key.as_bytes()).unwrap();
    let setting = format!("auth.admin_key_file={}", path.display());
    let node = Standalone::start_in(temp, &["auth.enabled=true", &setting]);
    run_python(&node, "authentication", "compact", &[key]);
    assert!(!node.log().contains(key));
}

#[test]
#[ignore = "ci"]
fn other_protocols_and_oversized_frames_are_refused_without_waiting_for_more() {
    let node = Standalone::start(&["limits.query_max=1 MiB"]);
    let cases: [(&[u8], &str); 8] = [
        (b"GET / HTTP/1.1\r\n", "HTTP/1.1 400 "),
        (b"*1\r\n$4\r\nPING\r\n", "-ERR this port serves Thrift"),
        (&get(1, &key_field("k"))[4..], "use the framed transport"),
        (b"\0\0\x01\0[1,\"get\"", "use the strict binary protocol or the compact protocol"),
        (b"\0\0\0\0", "use the strict binary protocol or the compact protocol"),
        (b"\0\x10\0\x01", "larger than 1048576 bytes"),
        (b"\xff\xff\xff\xff\x82\x21\x05\x03get", "larger than 1048576 bytes"),
        (&with_size(b"\x82\x81\x05\x03get\0"), "one-way call"),
    ];
    for (input, expected) in cases {
        let mut stream = connect(&node);
        let mut answer = Vec::new();
        stream.write_all(input).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.contains(expected), "{}: {answer:?}", input.escape_ascii());
    }
}

#[test]
fn pipelined_calls_are_answered_in_order_even_after_a_malformed_one() {
    let node = Standalone::start(&[]);
    let mut stream = connect(&node);
    let calls = [
        (get(0, &key_field("k")), REPLY),
        (get(1, b"\x0b\0\x01\x7f\xff\xff\xff"), EXCEPTION), // A key of 2 GiB.
        (get(2, b""), EXCEPTION),                           // No key.
        (get(3, &key_field("k")), REPLY),
    ];
    let bytes: Vec<u8> = calls.iter().flat_map(|(call, _)| call.clone()).collect();
    bytes.chunks(7).for_each(|chunk| stream.write_all(chunk).unwrap());
    for (number, (_, kind)) in (0..).zip(calls) {
        let expected = [kind, b"\0\0\0\x03get\0\0\0", &[number]].concat();
        let response = read_frame(&mut stream);
        assert!(response.starts_with(&expected), "{}", response.escape_ascii());
    }
}

#[test]
#[ignore = "ci"]
fn connections_are_listed_counted_killed_and_closed_at_shutdown() {
    let mut node = Standalone::start(&[]);
    let value = vec![b'v'; 900_000];
    assert_eq!(node.connect().call(&[b"SET", b"big", &value]).unwrap(), Reply::Simple("OK".into()));
    let field = |stream: &TcpStream, name: &str| -> Option<usize> {
        let address = format!(" addr={} ", stream.local_addr().unwrap());
        let list = ask_text(&node, "CLIENT LIST");
        let line = list.lines().find(|line| line.contains(&address))?;
        line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
    };

    // The input buffer follows the bytes that have arrived, not the announced 8 MiB.
    let mut sender = connect(&node);
    sender.write_all(&[&b"\0\x80\0\0\x80"[..], &[0; 100_000]].concat()).unwrap();
    wait_until("the input has arrived", || field(&sender, "tot-net-in") == Some(100_005));
    assert!((100_000..400_000).contains(&field(&sender, "qbuf").unwrap()));

    // A client that does not read holds one response.
    let mut stalled = connect(&node);
    stalled.write_all(&get(0, &key_field("big")).repeat(100)).unwrap();
    wait_until("a response is unsent", || field(&stalled, "omem") > Some(value.len()));
    assert!(field(&stalled, "omem") < Some(2 * value.len()));
    for stream in [&sender, &stalled] {
        let kill = format!("CLIENT KILL ADDR {}", stream.local_addr().unwrap());
        assert_eq!(node.connect().ask(&kill), Reply::Integer(1));
        wait_until("the connection is closed", || field(stream, "id").is_none());
    }

    let mut idle = connect(&node);
    idle.write_all(&get(0, &key_field("big"))).unwrap();
    assert!(read_frame(&mut idle).len() > value.len());
    signal(node.process.id(), "TERM");
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    assert_eq!(node.process.wait().unwrap().code(), Some(0));
    assert!(!node.log().contains("shutdown timed out"), "{}", node.log());
}
