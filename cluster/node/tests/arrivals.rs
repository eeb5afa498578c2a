//! A node that gets a shard's state from a peer that has much, and sends it fast. The peer is played.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on may stop")]

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fs, io};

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

mod common;

const PLAYED: &str = "node-1";
const SNAPSHOT: u64 = 1;
const VALUE_SIZE: usize = 64 * 1024;
const VALUES_PER_CHUNK: u64 = 4;

/// Goal: a network that is faster than the disk does not pile up what the disk has yet to write.
/// Method: the disk stands still; what comes meanwhile is acknowledged when it goes on.
#[test]
fn what_arrives_is_acknowledged_when_the_disk_has_it() {
    runtime::block_on(async {
        let stands = Rc::new(Cell::new(false));
        let disk = Standing { disk: MemoryDisk::new(), stands: Rc::clone(&stands) };
        let mut sender = Sender::begin(Box::new(disk)).await;
        sender.send_chunk(0).await;
        sender.acknowledged(1).await;
        stands.set(true);
        sender.send_chunk(1).await;
        let wait = Duration::from_millis(200);
        let early = runtime::timeout(wait, sender.acknowledged(2)).await;
        assert!(early.is_err(), "the disk has not got it yet");
        stands.set(false);
        sender.send_chunk(2).await; // Whoever writes wakes the disk.
        sender.acknowledged(3).await;
    });
}

/// Goal: a shard may have more than the node has memory. Method: 64 MiB arrive, and the process grows by
/// little. (Where the system does not say how large a process is, there is nothing to see.)
#[test]
fn what_arrives_does_not_stay_in_memory() {
    let folder =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("arrivals-{}", std::process::id()));
    let _missing = fs::remove_dir_all(&folder);
    runtime::block_on(async {
        let mut sender = Sender::begin(open_disk(&folder).unwrap()).await;
        let before = resident_bytes();
        let count = (64 << 20) / (VALUES_PER_CHUNK * VALUE_SIZE as u64);
        for index in 0..count {
            sender.send_chunk(index).await;
            sender.acknowledged(index + 1).await;
        }
        let grown = resident_bytes().saturating_sub(before);
        assert!(grown < 32 << 20, "the process has grown by {grown} bytes");
    });
    fs::remove_dir_all(&folder).unwrap();
}

fn resident_bytes() -> u64 {
    const PAGE_BYTES: u64 = 4096;
    let text = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * PAGE_BYTES
}

/// The played peer, in the middle of a snapshot.
struct Sender {
    /// What it says.
    writer: TcpWriter,
    _reader: TcpReader,
    /// What it is told.
    told: Connection,
    _node: Rc<Node>,
}

impl Sender {
    async fn begin(disk: Box<dyn Disk>) -> Sender {
        let cluster = common::cluster(2, 1);
        let listener = TcpListener::bind(common::peer(&cluster.members[1])).await.unwrap();
        let config = common::config(&cluster, 0);
        let node = runtime::spawn(async move { Node::start(config, disk).await.unwrap() });
        // It asks whether it may begin; then it says who it is.
        let (told, to) = loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut told = Connection::new(stream);
            if let Some(node) = told.introduced().await {
                break (told, node);
            }
        };
        let node = node.await.unwrap();
        let (_, voters) = node.placement();
        let from = voters[1].voters.iter().find(|voter| voter.0 != to).unwrap().0;
        let stream = TcpStream::connect(common::peer(&cluster.members[0])).await.unwrap();
        let (reader, writer) = stream.into_split();
        let mut sender = Sender { writer, _reader: reader, told, _node: node };
        let version = u32::from(peer::VERSION);
        let hello = Hello {
            cluster: 7,
            node: from,
            name: PLAYED.to_owned(),
            version_min: version,
            version_max: version,
            map_epoch: 1,
            to: String::new(),
            peer_address: String::new(),
            age_us: 0,
            hears_nothing: false,
            birthmarks: Vec::new(),
            durable: 0,
        };
        sender.say(&Frame::Hello(hello)).await;
        let slot = 1_000_000;
        let begin =
            SnapshotBegin { id: SNAPSHOT, shard: 1, from, to, slot, ..SnapshotBegin::default() };
        sender.say(&Frame::SnapshotBegin(begin)).await;
        sender
    }

    async fn say(&mut self, frame: &Frame) {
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
        let chunk = SnapshotChunk { id: SNAPSHOT, index, items, ..SnapshotChunk::default() };
        self.say(&Frame::SnapshotChunk(chunk)).await;
    }

    /// Waits until so many chunks have been.
    async fn acknowledged(&mut self, count: u64) {
        loop {
            if let Frame::SnapshotAck(SnapshotAck { chunks_taken, refused, .. }) =
                self.told.next().await
            {
                assert_eq!(refused, "");
                if count <= chunks_taken {
                    return;
                }
            }
        }
    }
}

/// One that the node has dialled.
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
            if let Some(frame) = peer::decode(&mut self.buffer).unwrap() {
                return frame;
            }
            assert_ne!(self.reader.read(&mut self.buffer).await.unwrap(), 0);
        }
    }

    /// The node's life. `None`: it has none yet, and was told that nobody has met it.
    async fn introduced(&mut self) -> Option<u64> {
        let Frame::Hello(hello) = self.next().await else { panic!("it does not say who it is") };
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

/// A disk that stands still at times.
struct Standing {
    disk: MemoryDisk,
    stands: Rc<Cell<bool>>,
}

impl Disk for Standing {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        self.disk.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        if self.stands.get() { Poll::Pending } else { self.disk.poll(context, completions) }
    }

    fn name(&self) -> &'static str {
        "standing"
    }
}
