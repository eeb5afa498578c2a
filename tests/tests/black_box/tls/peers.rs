//! Mutual TLS and the address filter between nodes.

use std::cell::RefCell;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::{Authority, s_client, text};
use crate::binary::{Process, TempDir, command, run, signal};
use crate::cluster::{free_ports, wait_until};
use crate::node_budget;
use crate::programs::program;
use crate::resp::{Reply, Resp};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const CLUSTER_ID: u8 = 7;

/// The files and ports of three nodes, whose clients use plain text. A node is an index of `NAMES`.
struct Nodes {
    ca: Authority,
    first_port: u16,
    temp: TempDir,
}

impl Nodes {
    fn new() -> Nodes {
        node_budget::reserve(3);
        let temp = TempDir::new();
        let ca = Authority::new(temp.path.join("certs"), &NAMES);
        Nodes { ca, first_port: free_ports(3), temp }
    }

    fn port(&self, node: usize) -> u16 {
        self.first_port + node as u16
    }

    fn peer_port(&self, node: usize) -> u16 {
        self.port(node) + 10_000
    }

    fn file(&self, node: usize, extension: &str) -> String {
        format!("{}/{}.{extension}", self.temp.path.display(), NAMES[node])
    }

    /// Returns the `tls` section of a node.
    fn tls(&self, node: usize, ca: &Authority, mode: &str) -> String {
        let [certificate, key] = ["pem", "key"].map(|it| ca.file(&format!("{}.{it}", NAMES[node])));
        format!(
            "tls: {{ cert_file: {certificate:?}, key_file: {key:?}, ca_file: {:?}, listeners: [], \
             peer: {mode} }}\n",
            ca.file("ca.pem")
        )
    }

    fn configure(&self, node: usize, sections: &str) {
        let addresses =
            |node| [self.port(node), self.peer_port(node)].map(|port| format!("127.0.0.1:{port}"));
        let [client, peer] = addresses(node);
        let mut config = format!(
            "{sections}node: {{ name: {}, dir: {:?} }}\nlisten: {{ resp: {client:?}, peer: {peer:?} }}\n\
             cluster:\n  id: {CLUSTER_ID}\n  shards: 4\n  nodes:\n",
            NAMES[node],
            self.file(node, "data")
        );
        for (member, name) in NAMES.iter().enumerate() {
            let [client, peer] = addresses(member);
            config += &format!("  - {{ name: {name}, peer: {peer:?}, client: {client:?} }}\n");
        }
        fs::write(self.file(node, "yaml"), config).unwrap();
    }

    fn start(&self, node: usize, sections: &str) -> Process {
        self.configure(node, sections);
        let log = fs::File::create(self.file(node, "log")).unwrap();
        let mut serve = command();
        serve.args(["serve", "--config", &self.file(node, "yaml")]);
        Process::spawn(serve.stdin(Stdio::null()).stderr(log))
    }

    fn start_all(&self, sections: impl Fn(usize) -> String) -> [Process; 3] {
        let processes = [0, 1, 2].map(|node| self.start(node, &sections(node)));
        (0..3).for_each(|node| self.wait_for_write(node, "started"));
        processes
    }

    fn reload(&self, node: usize, process: &Process, sections: &str) {
        let count = || self.log(node).matches("reloaded the configuration").count();
        let before = count();
        self.configure(node, sections);
        signal(process.id(), "HUP");
        wait_until("the node has reloaded", || before < count());
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.file(node, "log")).unwrap()
    }

    fn ask(&self, node: usize, words: &[&str]) -> Option<Reply> {
        let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
        Resp::connect(self.port(node)).and_then(|mut client| client.call(&words)).ok()
    }

    fn set(&self, node: usize, key: &str) -> bool {
        self.ask(node, &["SET", key, "1"]) == Some(Reply::Simple("OK".to_owned()))
    }

    fn wait_for_write(&self, node: usize, key: &str) {
        wait_until("a write succeeds", || self.set(node, key));
    }

    fn wait_for_reply(&self, node: usize, words: &[&str], reply: &Reply) {
        wait_until(&format!("{words:?} gives {reply:?}"), || {
            self.ask(node, words).as_ref() == Some(reply)
        });
    }

    /// Waits until `n1` shows a refusal with this cause in `evenkeel status`. `dial` runs before
    /// each look, because a refusal is forgotten after a few seconds.
    fn wait_for_refusal(&self, cause: &str, dial: impl Fn()) {
        wait_until(&format!("`status` shows `{cause}`"), || {
            dial();
            let status =
                text(&run(&["status", "--address", &format!("127.0.0.1:{}", self.port(0))]));
            status.lines().any(|line| line.contains("peer_refused") && line.contains(cause))
        });
    }

    /// Opens a plain connection to the peer port of `n1`.
    fn connect_plain(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.peer_port(0))).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream
    }
}

fn crc32(bytes: &[u8]) -> [u8; 4] {
    let step = |crc: u32, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1));
    (!bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))).to_le_bytes()
}

/// Encodes a frame whose body has the protobuf fields `numbers`, and the node name as field 3.
fn frame(kind: u8, numbers: &[u8], name: &str) -> Vec<u8> {
    let body = [numbers, &[0x1a, name.len() as u8], name.as_bytes()].concat();
    let header = [[b'E', b'K', 1, kind], (body.len() as u32).to_le_bytes(), crc32(&body)].concat();
    [&header[..], &crc32(&header), &body].concat()
}

/// The `Hello` of a node that has no replica id yet.
fn hello(name: &str) -> Vec<u8> {
    frame(1, &[0x08, CLUSTER_ID, 0x20, 1, 0x28, 127], name)
}

/// The `Join` with which such a node asks whether the cluster knows it.
fn join_query(name: &str) -> Vec<u8> {
    frame(11, &[0x08, 1], name)
}

/// Sends `bytes`, and returns whether a frame comes back before the connection closes.
fn is_answered(stream: &mut TcpStream, bytes: &[u8]) -> bool {
    let mut header = [0; 16];
    if let Err(error) = stream.write_all(bytes).and_then(|()| stream.read_exact(&mut header)) {
        assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the connection stays open");
        return false;
    }
    let size = u32::from_le_bytes(header[4..8].try_into().unwrap());
    stream.read_exact(&mut vec![0; size as usize]).is_ok()
}

/// Stops the writers of a test, even if it fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "ci"]
fn a_cluster_moves_from_plain_text_to_tls_under_writes() {
    let nodes = Nodes::new();
    let mut processes = nodes.start_all(|_| String::new());
    let stop = AtomicBool::new(false);
    let counts = [0; 3].map(AtomicUsize::new);
    let write = |node: usize| {
        while !stop.load(Relaxed) {
            if nodes.set(node, &format!("{node}:{}", counts[node].load(Relaxed))) {
                counts[node].fetch_add(1, Relaxed);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        (0..3).for_each(|node| drop(scope.spawn(move || write(node))));
        for mode in ["accept", "prefer", "require"] {
            for (node, process) in processes.iter_mut().enumerate() {
                let tls = nodes.tls(node, &nodes.ca, mode);
                if node == 2 {
                    signal(process.id(), "TERM");
                    process.wait().unwrap();
                    *process = nodes.start(node, &tls);
                } else {
                    nodes.reload(node, process, &tls);
                }
                // Several writes reach every shard, and so every link.
                for count in &counts {
                    let wanted = count.load(Relaxed) + 10;
                    wait_until("writes continue", || wanted <= count.load(Relaxed));
                }
            }
        }
    });
    for (node, count) in counts.iter().enumerate() {
        assert!(!nodes.log(node).contains("peer_refused"), "{}", nodes.log(node));
        for number in 0..count.load(Relaxed) {
            nodes.wait_for_reply(0, &["EXISTS", &format!("{node}:{number}")], &Reply::Integer(1));
        }
    }
    assert!(!is_answered(&mut nodes.connect_plain(), &[hello("n3"), join_query("n3")].concat()));
}

#[test]
#[ignore = "ci"]
fn a_member_without_a_valid_certificate_can_neither_forward_nor_join() {
    let nodes = Nodes::new();
    let other = Authority::new(nodes.temp.path.join("other"), &["n3"]);
    // It trusts the cluster's CA too, so only the cluster can refuse the connection.
    fs::write(other.file("ca.pem"), other.read("ca.pem") + &nodes.ca.read("ca.pem")).unwrap();
    let [_first, _second, third] = nodes.start_all(|node| nodes.tls(node, &nodes.ca, "require"));
    drop(third);
    let cases = [
        (String::new(), "`n3`: it does not use TLS, and this node's `tls.peer` is require"),
        (nodes.tls(2, &other, "require"), "the certificate is not signed by a trusted CA"),
    ];
    for (sections, cause) in &cases {
        let third = nodes.start(2, sections);
        nodes.wait_for_refusal(cause, || ());
        wait_until("the node listens", || nodes.ask(2, &["PING"]).is_some());
        assert!(!nodes.set(2, "forwarded"));
        drop(third);
    }
    assert!(nodes.log(0).contains("peer_refused"));
    nodes.wait_for_reply(0, &["EXISTS", "forwarded"], &Reply::Integer(0));

    fs::remove_dir_all(nodes.file(2, "data")).unwrap();
    let third = nodes.start(2, &cases[1].0);
    wait_until("the node logs the cause", || nodes.log(2).contains("does not trust the CA"));
    assert!(!nodes.log(2).contains("joining the cluster"));
    // The waiting node reloads its files, and then joins.
    for name in ["n3.key", "n3.pem"] {
        fs::copy(nodes.ca.file(name), other.file(name)).unwrap();
    }
    nodes.wait_for_write(2, "joined");
    drop(third);
}

#[test]
#[ignore = "ci"]
fn a_certificate_is_valid_only_for_its_own_node() {
    let Some(openssl) = program("openssl") else { return };
    let nodes = Nodes::new();
    let [_first, _second, third] = nodes.start_all(|node| nodes.tls(node, &nodes.ca, "require"));
    drop(third);
    // The bytes after the query are not a frame, so the node closes the connection in any case.
    let is_answered = |identity: &[String], hello_name: &str, join_name: &str| {
        let input = [hello(hello_name), join_query(join_name), b"end".to_vec()].concat();
        let options = [identity, &["-quiet".to_owned()]].concat();
        s_client(nodes.peer_port(0), &options, &input).out.starts_with(b"EK")
    };
    let [own, second, client] = ["n3", "n2", "app"].map(|name| nodes.ca.identity(name));
    wait_until("the node's own certificate is accepted", || is_answered(&own, "n3", "n3"));
    for (identity, hello_name, cause) in [
        (&[][..], "n3", "the client presented no certificate"),
        (&client, "n3", "its certificate is not a node certificate"),
        (&second, "n3", "`n3`: its certificate is for the node `n2`"),
        (&second, "n2", "`n3`: its certificate is for the node `n2`"),
    ] {
        nodes.wait_for_refusal(cause, || assert!(!is_answered(identity, hello_name, "n3")));
    }

    let address = format!("127.0.0.1:{}", nodes.peer_port(2));
    let mut server = Command::new(openssl);
    server.args(["s_server", "-quiet", "-accept", &address]).args(&second);
    let _server = Process::spawn(server.stdin(Stdio::piped()).stderr(Stdio::null()));
    let cause = format!("`n3` at {address} failed: the certificate is for the node `n2`");
    nodes.wait_for_refusal(&cause, || ());
}

#[test]
#[ignore = "ci"]
fn a_node_loses_its_connections_when_its_ca_is_removed() {
    let nodes = Nodes::new();
    let old = Authority::new(nodes.temp.path.join("old"), &["n3"]);
    let current = nodes.ca.read("ca.pem");
    let both = old.read("ca.pem") + &nodes.ca.read("ca.pem");
    for ca in [&old, &nodes.ca] {
        fs::write(ca.file("ca.pem"), &both).unwrap();
    }
    let tls = |node| nodes.tls(node, if node == 2 { &old } else { &nodes.ca }, "require");
    let processes = nodes.start_all(tls);
    fs::write(nodes.ca.file("ca.pem"), current).unwrap();
    (0..2).for_each(|node| nodes.reload(node, &processes[node], &tls(node)));
    nodes.wait_for_refusal("the certificate is not signed by a trusted CA", || ());
    wait_until("the node is cut off", || nodes.log(2).contains("no quorum"));
    nodes.wait_for_write(0, "without n3");
}

#[test]
#[ignore = "ci"]
fn new_settings_close_the_connections_that_they_exclude() {
    let nodes = Nodes::new();
    let processes = nodes.start_all(|node| nodes.tls(node, &nodes.ca, "prefer"));
    let prefer = nodes.tls(0, &nodes.ca, "prefer");
    let query = join_query("n3");
    let opening = [hello("n3"), query.clone()].concat();
    for (sections, cause) in [
        (nodes.tls(0, &nodes.ca, "require"), "it does not use TLS"),
        (format!("{prefer}firewall.peer.deny: [127.0.0.0/8]\n"), "`firewall.peer` does not allow"),
        (format!("{prefer}firewall.peer.allow: [10.0.0.0/8]\n"), "`firewall.peer` does not allow"),
    ] {
        nodes.reload(0, &processes[0], &format!("{prefer}firewall.peer.allow: [127.0.0.1]\n"));
        let mut open = nodes.connect_plain();
        assert!(is_answered(&mut open, &opening) && is_answered(&mut open, &query));
        nodes.reload(0, &processes[0], &sections);
        assert!(!is_answered(&mut open, &query));
        nodes.wait_for_refusal(cause, || {
            assert!(!is_answered(&mut nodes.connect_plain(), &opening))
        });
    }
    nodes.reload(0, &processes[0], "");
    nodes.wait_for_refusal("it uses TLS, and this node's `tls.peer` is off", || ());

    // A connection that starts a handshake and then sends nothing is closed, and the number of such
    // connections is limited.
    nodes.reload(0, &processes[0], &prefer);
    assert!(!is_answered(&mut nodes.connect_plain(), &[0x16, 3, 1]));
    let silent = RefCell::new(Vec::new());
    nodes.wait_for_refusal("64 TLS handshakes are in progress", || {
        silent.replace((0..70).map(|_| nodes.connect_plain()).collect());
    });
    drop(silent);
    nodes.wait_for_write(0, "allowed again");
}
