//! Receiving a large snapshot from a fast sender. The test acts as the sending peer.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{env, fs, io};

use bytes::{Bytes, BytesMut};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket, open_disk};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::{TcpListener, TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::messages::{
    Hello, JoinReply, SnapshotAck, SnapshotBegin, SnapshotChunk, SnapshotItem,
};
use evenkeel_wire::peer::{self, Message as Frame};

use crate::common;

const FAKE_PEER: &str = "node-1";
const SNAPSHOT_ID: u64 = 1;
const VALUE_SIZE: usize = 64 * 1024;
const VALUES_PER_CHUNK: u64 = 4;

/// Environment variable that is set in a process started by `run_in_child_process`.
const CHILD_PROCESS_VARIABLE: &str = "EVENKEEL_TEST_CHILD_PROCESS";

/// Chunks are acknowledged only after they are written, so a network that is faster than the disk
/// cannot build up a backlog. The test stalls the disk and then resumes it.
#[test]
fn chunks_are_acknowledged_only_after_they_are_written() {
    runtime::block_on(async {
        let stalled = Rc::new(Cell::new(false));
        let disk = StallingDisk { disk: MemoryDisk::new(), stalled: Rc::clone(&stalled) };
        let mut sender = Sender::start(Box::new(disk)).await;
        sender.send_chunk(0).await;
        sender.wait_for_ack(1).await;
        stalled.set(true);
        sender.send_chunk(1).await;
        let wait = Duration::from_millis(200);
        let early = runtime::timeout(wait, sender.wait_for_ack(2)).await;
        assert!(early.is_err(), "acknowledged before it was written");
        stalled.set(false);
        sender.send_chunk(2).await; // The next write makes the node poll the disk again.
        sender.wait_for_ack(3).await;
    });
}

#[test]
fn an_oversized_key_ends_the_transfer() {
    runtime::block_on(async {
        let mut sender = Sender::start(Box::new(MemoryDisk::new())).await;
        let item = SnapshotItem { key: vec![0; 64 * 1024 + 1].into(), ..SnapshotItem::default() };
        let chunk = SnapshotChunk { id: SNAPSHOT_ID, items: vec![item], ..Default::default() };
        sender.send(&Frame::SnapshotChunk(chunk)).await;
        loop {
            if let Frame::SnapshotAck(ack) = sender.inbound.next().await
                && !ack.refused.is_empty()
            {
                break assert_eq!(ack.refused, "a key or value exceeds its size limit");
            }
        }
    });
}

/// A shard may be larger than the node's memory: receiving 64 MiB must grow the process by less
/// than half of that. Without `/proc/self/statm` the check passes trivially.
#[test]
fn received_values_do_not_stay_in_memory() {
    // Resident memory is per process, so other tests would distort the measurement.
    if env::var_os(CHILD_PROCESS_VARIABLE).is_none() {
        return run_in_child_process("snapshot_receive::received_values_do_not_stay_in_memory");
    }
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join(format!("snapshot-receive-{}", std::process::id()));
    let _missing = fs::remove_dir_all(&directory);
    runtime::block_on(async {
        let mut sender = Sender::start(open_disk(&directory).unwrap()).await;
        let before = resident_bytes();
        let count = (64 << 20) / (VALUES_PER_CHUNK * VALUE_SIZE as u64);
        for index in 0..count {
            sender.send_chunk(index).await;
            sender.wait_for_ack(index + 1).await;
        }
        let grown = resident_bytes().saturating_sub(before);
        assert!(grown < 32 << 20, "the process has grown by {grown} bytes");
    });
    fs::remove_dir_all(&directory).unwrap();
}

/// Runs only the named test in a new process of this binary, and asserts that it passed.
fn run_in_child_process(test: &str) {
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", test])
        .env(CHILD_PROCESS_VARIABLE, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    // A name that matches no test also exits successfully.
    assert!(output.status.success() && stdout.contains(" 1 passed;"), "{stdout}{stderr}");
}

fn resident_bytes() -> u64 {
    const PAGE_BYTES: u64 = 4096;
    let text = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * PAGE_BYTES
}

/// A fake peer that is sending a snapshot.
struct Sender {
    /// The connection on which the fake peer sends frames to the node.
    writer: TcpWriter,
    _reader: TcpReader,
    /// The connection on which the node sends frames to the fake peer.
    inbound: Connection,
    _node: Rc<Node>,
}

impl Sender {
    async fn start(disk: Box<dyn Disk>) -> Sender {
        let cluster = common::cluster(2, 1);
        let listener = TcpListener::bind(common::peer(&cluster.members[1])).await.unwrap();
        let config = common::config(&cluster, 0);
        let node = runtime::spawn(async move { Node::start(config, disk).await.unwrap() });
        // The node first sends a join request. It then reconnects with its replica ID.
        let (inbound, to) = loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut inbound = Connection::new(stream);
            if let Some(node) = inbound.handshake().await {
                break (inbound, node);
            }
        };
        let node = node.await.unwrap();
        let (_, voters) = node.placement();
        let from = voters[1].voters.iter().find(|voter| voter.0 != to).unwrap().0;
        let stream = TcpStream::connect(common::peer(&cluster.members[0])).await.unwrap();
        let (reader, writer) = stream.into_split();
        let mut sender = Sender { writer, _reader: reader, inbound, _node: node };
        let version = u32::from(peer::VERSION);
        let hello = Hello {
            cluster: 7,
            node: from,
            name: FAKE_PEER.to_owned(),
            version_min: version,
            version_max: evenkeel_node::api::VERSION_SUPPORTED,
            map_epoch: 1,
            to: String::new(),
            peer_address: String::new(),
            age_us: 0,
            receives_nothing: false,
            durable: 0,
            ..Hello::default()
        };
        sender.send(&Frame::Hello(hello)).await;
        let log_index = 1_000_000;
        let begin = SnapshotBegin {
            id: SNAPSHOT_ID,
            shard: 1,
            from,
            to,
            slot: log_index,
            state: vec![0].into(), // Without any, it would be a live copy.
            ..SnapshotBegin::default()
        };
        sender.send(&Frame::SnapshotBegin(begin)).await;
        sender
    }

    async fn send(&mut self, frame: &Frame) {
        let mut bytes = BytesMut::new();
        peer::encode(frame, &mut bytes).unwrap();
        self.writer.write_all(&bytes).await.unwrap();
    }

    async fn send_chunk(&mut self, index: u64) {
        let item = |number| SnapshotItem {
            key: format!("key {}", index * VALUES_PER_CHUNK + number).into(),
            value: Bytes::from(vec![index as u8; VALUE_SIZE]),
            version: 1,
            expires_at_ms: 0,
        };
        let items = (0..VALUES_PER_CHUNK).map(item).collect();
        let chunk = SnapshotChunk { id: SNAPSHOT_ID, index, items, ..SnapshotChunk::default() };
        self.send(&Frame::SnapshotChunk(chunk)).await;
    }

    /// Waits until the node has acknowledged `count` chunks.
    async fn wait_for_ack(&mut self, count: u64) {
        loop {
            if let Frame::SnapshotAck(SnapshotAck { chunks_taken, refused, .. }) =
                self.inbound.next().await
            {
                assert_eq!(refused, "");
                if count <= chunks_taken {
                    return;
                }
            }
        }
    }
}

/// A connection that the node opened to the fake peer.
struct Connection {
    reader: TcpReader,
    writer: TcpWriter,
    buffer: BytesMut,
}

impl Connection {
    fn new(stream: TcpStream) -> Connection {
        let (reader, writer) = stream.into_split();
        Connection { reader, writer, buffer: BytesMut::new() }
    }

    async fn next(&mut self) -> Frame {
        loop {
            if let Some(frame) = common::next_frame(&mut self.buffer) {
                return frame;
            }
            assert_ne!(self.reader.read(&mut self.buffer).await.unwrap(), 0);
        }
    }

    /// Reads the handshake and returns the node's replica ID. If the node has no ID yet, accepts
    /// its join request and returns `None`.
    async fn handshake(&mut self) -> Option<u64> {
        let Frame::Hello(hello) = self.next().await else { panic!("expected a Hello frame") };
        if hello.node != 0 {
            return Some(hello.node);
        }
        if let Frame::Join(join) = self.next().await {
            let reply = JoinReply { id: join.id, ..JoinReply::default() };
            let mut bytes = BytesMut::new();
            peer::encode(&Frame::JoinReply(reply), &mut bytes).unwrap();
            self.writer.write_all(&bytes).await.unwrap();
        }
        None
    }
}

/// A disk that reports no completions while `stalled` is set.
struct StallingDisk {
    disk: MemoryDisk,
    stalled: Rc<Cell<bool>>,
}

impl Disk for StallingDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        self.disk.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        if self.stalled.get() { Poll::Pending } else { self.disk.poll(context, completions) }
    }

    fn name(&self) -> &'static str {
        "stalling"
    }
}
