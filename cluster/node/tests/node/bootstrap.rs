//! Cluster bootstrap: initial members that restart, start late or change address. In some tests,
//! fake peers stand in for the other members.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_node::api::Operation;
use evenkeel_node::config::ClusterConfig;
use evenkeel_node::node::Node;
use evenkeel_node::observe::{Fact, set_observer};
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::{TcpListener, TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::messages::{Hello, Join, JoinReply, MapRequest};
use evenkeel_wire::peer::{self, Message as Frame};
use evenkeel_wire::reply::Reply;

use crate::common;

/// The replica ID that both incarnations of the fake peer use.
const REPLICA_ID: u64 = 99;
const FAKE_PEER: &str = "fake-peer";

/// A member that no node has recorded may bootstrap again with the same replica ID, so frames from
/// its previous incarnation must be ignored. The test opens a connection as the old incarnation,
/// has a join request accepted on a second connection, and then sends a frame on the first.
#[test]
fn frames_from_an_unrecorded_previous_incarnation_are_ignored() {
    runtime::block_on(async {
        let cluster = cluster();
        drop(runtime::spawn(run_fake_peer(common::peer(&cluster.members[1]))));
        let node =
            Node::start(common::config(&cluster, 0), Box::new(MemoryDisk::new())).await.unwrap();
        let recorded = Rc::new(RefCell::new(Vec::new()));
        let observed = Rc::clone(&recorded);
        set_observer(Some(Box::new(move |observation| {
            if let Fact::Met(replica) = observation.fact {
                observed.borrow_mut().push(replica);
            }
        })));
        let to = common::peer(&cluster.members[0]);

        let mut old = PeerConnection::open(to, REPLICA_ID).await;
        old.expect_silence().await;
        assert_eq!(
            PeerConnection::open(to, 0).await.request_join().await.refused,
            "",
            "the member is not known yet"
        );
        old.send_any_frame().await;
        assert!(old.is_closed().await, "the old connection must be closed");

        let mut new = PeerConnection::open(to, REPLICA_ID).await;
        new.send_any_frame().await;
        let known =
            || async { PeerConnection::open(to, 0).await.request_join().await.refused == "met" };
        while !known().await {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(
            *recorded.borrow(),
            [ReplicaId(REPLICA_ID)],
            "only the new incarnation is recorded"
        );
        set_observer(None);
        drop(node);
    });
}

/// A node closes a connection whose `Hello` is addressed to another node, so the dialer can detect
/// that it reached the wrong one.
#[test]
fn a_hello_for_another_node_closes_the_connection() {
    runtime::block_on(async {
        let cluster = cluster();
        drop(runtime::spawn(run_fake_peer(common::peer(&cluster.members[1]))));
        let node =
            Node::start(common::config(&cluster, 0), Box::new(MemoryDisk::new())).await.unwrap();
        let to = common::peer(&cluster.members[0]);
        let mut addressed = PeerConnection::open(to, 0).await;
        assert_eq!(addressed.request_join().await.id, 1);
        let mut misaddressed = PeerConnection::open_to(to, 0, "other-node").await;
        assert!(misaddressed.is_closed().await, "the connection must be closed");
        drop(node);
    });
}

/// An abandoned connection can deliver old frames seconds later, such as a leadership transfer.
#[test]
fn a_newer_connection_of_a_replica_supersedes_the_older_one() {
    runtime::block_on(async {
        let cluster = cluster();
        drop(runtime::spawn(run_fake_peer(common::peer(&cluster.members[1]))));
        let node = start_all(&cluster, 0..1).await;
        let to = common::peer(&cluster.members[0]);
        let mut old = PeerConnection::open(to, REPLICA_ID).await;
        old.send_any_frame().await;
        old.expect_silence().await;
        let mut new = PeerConnection::open(to, REPLICA_ID).await;
        new.send_any_frame().await;
        new.expect_silence().await;
        old.send_any_frame().await;
        assert!(old.is_closed().await, "the old connection must be closed");
        drop(node);
    });
}

/// An incarnation that joined while this node was away is only in the newer map.
#[test]
fn a_node_requests_a_newer_map_from_an_incarnation_that_it_does_not_know() {
    runtime::block_on(async {
        let cluster = cluster();
        let is_requested = Rc::new(Cell::new(false));
        let at = common::peer(&cluster.members[1]);
        drop(runtime::spawn(run_watching_peer(at, Rc::clone(&is_requested))));
        let node = start_all(&cluster, 0..1).await;
        let mut peer = PeerConnection::open(common::peer(&cluster.members[0]), REPLICA_ID).await;
        let requested = async {
            while !is_requested.get() {
                peer.send(&Frame::Hello(Hello { map_epoch: 5, ..Hello::default() })).await;
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(20), requested).await.expect("the map is requested");
        drop(node);
    });
}

/// A connection from the fake peer to the node under test.
struct PeerConnection {
    reader: TcpReader,
    writer: TcpWriter,
    buffer: BytesMut,
}

impl PeerConnection {
    async fn open(to: SocketAddr, replica: u64) -> PeerConnection {
        PeerConnection::open_to(to, replica, "tested").await
    }

    async fn open_to(to: SocketAddr, replica: u64, name: &str) -> PeerConnection {
        let (reader, writer) = TcpStream::connect(to).await.unwrap().into_split();
        let mut connection = PeerConnection { reader, writer, buffer: BytesMut::new() };
        let version = u32::from(peer::VERSION);
        connection
            .send(&Frame::Hello(Hello {
                cluster: 7,
                node: replica,
                name: FAKE_PEER.to_owned(),
                version_min: version,
                version_max: evenkeel_node::api::VERSION_SUPPORTED,
                map_epoch: 1,
                to: name.to_owned(),
                peer_address: String::new(),
                age_us: 0,
                receives_nothing: false,
                durable: 0,
                ..Hello::default()
            }))
            .await;
        connection
    }

    async fn send(&mut self, frame: &Frame) {
        let mut bytes = BytesMut::new();
        peer::encode(frame, &mut bytes).unwrap();
        self.writer.write_all(&bytes).await.unwrap();
    }

    /// Sends an arbitrary frame. Only whether the node accepts it matters.
    async fn send_any_frame(&mut self) {
        self.send(&Frame::MapRequest(MapRequest { epoch: u64::MAX })).await;
    }

    async fn request_join(&mut self) -> JoinReply {
        self.send(&Frame::Join(Join { id: 1, name: FAKE_PEER.to_owned(), ..Join::default() }))
            .await;
        loop {
            match common::next_frame(&mut self.buffer) {
                Some(Frame::JoinReply(reply)) => return reply,
                Some(other) => panic!("expected a JoinReply, got {other:?}"),
                None => assert_ne!(self.reader.read(&mut self.buffer).await.unwrap(), 0),
            }
        }
    }

    /// Asserts that the node sends nothing. The wait is long enough for it to accept the connection
    /// and read the `Hello`.
    async fn expect_silence(&mut self) {
        let wait = Duration::from_millis(100);
        let read = runtime::timeout(wait, self.reader.read(&mut self.buffer)).await;
        assert!(read.is_err(), "the node sent data without a request");
    }

    async fn is_closed(&mut self) -> bool {
        let wait = Duration::from_secs(5);
        let read = runtime::timeout(wait, self.reader.read(&mut self.buffer)).await;
        matches!(read, Ok(Ok(0) | Err(_)))
    }
}

/// An initial member that no node has recorded can start at a different address, even after the
/// placement map has changed.
#[test]
fn a_late_initial_member_may_change_address() {
    runtime::block_on(bootstrap_with_late_members(2, 1));
}

/// Two late initial members can both change address. Each learns the other's new address before the
/// rest of the cluster does.
#[test]
fn two_late_initial_members_may_change_address() {
    runtime::block_on(bootstrap_with_late_members(3, 2));
}

/// If two host names resolve to one node, its reply to a join request must not count for the other
/// member, which may already know the joining node. Here the third member's host name points at the
/// second member.
#[test]
fn a_node_does_not_answer_joins_for_another_member() {
    runtime::block_on(async {
        let mut cluster = common::cluster(3, 1);
        let second =
            runtime::spawn(Node::start(common::config(&cluster, 1), Box::new(MemoryDisk::new())));
        let port = common::peer(&cluster.members[1]).port();
        for member in &mut cluster.members[1..] {
            member.peer = format!("localhost:{port}").parse().unwrap();
        }
        let first = Node::start(common::config(&cluster, 0), Box::new(MemoryDisk::new()));
        assert!(
            runtime::timeout(Duration::from_secs(1), first).await.is_err(),
            "the node must not start"
        );
        second.abort();
    });
}

/// A late initial member with a different shard count is rejected even after the placement map has
/// changed. With host names, the map changes right after bootstrap.
#[test]
fn a_late_initial_member_needs_the_same_shard_count() {
    runtime::block_on(async {
        let mut cluster = common::cluster(3, 1);
        drop(runtime::spawn(run_fake_peer(common::peer(&cluster.members[2]))));
        let early = start_all(&cluster, 0..2).await;
        Rc::clone(&early[0]).operate(Operation::Join { node: "later".to_owned() }).await.unwrap();
        let epoch = early[0].placement().0.max(2);
        while early.iter().any(|node| node.placement().0 < epoch) {
            runtime::sleep(Duration::from_millis(5)).await;
        }
        (cluster.members[2].peer, cluster.shard_count) =
            (common::cluster(1, 1).members.remove(0).peer, 2);
        let late = Node::start(common::config(&cluster, 2), Box::new(MemoryDisk::new())).await;
        assert!(late.err().unwrap().to_string().contains("another number of shards"));
    });
}

/// Members that are configured by host name bootstrap a cluster, and the placement map records
/// their addresses.
#[test]
fn initial_members_may_use_host_names() {
    runtime::block_on(async {
        let mut cluster = common::cluster(3, 1);
        let addresses: Vec<_> = cluster.members.iter().map(common::peer).collect();
        for (member, address) in cluster.members.iter_mut().zip(&addresses) {
            member.peer = format!("localhost:{}", address.port()).parse().unwrap();
        }
        let nodes = start_all(&cluster, 0..3).await;
        let mapped = || nodes[0].topology().members.into_iter().map(|member| member.peer_address);
        let learned = async {
            while !mapped().all(|address| addresses.contains(&address)) {
                runtime::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime::timeout(Duration::from_secs(20), learned)
            .await
            .expect("the map has every address");
        assert_eq!(common::run(&nodes[2], &["SET", "key", "value"]).await, Reply::OK);
    });
}

/// Starts `early_count` initial members, changes the placement map, and then starts `late_count`
/// more at new addresses. Each late member must be able to serve a write.
async fn bootstrap_with_late_members(early_count: usize, late_count: usize) {
    let mut cluster = common::cluster(early_count + late_count, 1);
    for member in &cluster.members[early_count..] {
        drop(runtime::spawn(run_fake_peer(common::peer(member))));
    }
    let early = start_all(&cluster, 0..early_count).await;
    Rc::clone(&early[0]).operate(Operation::Join { node: "later".to_owned() }).await.unwrap();
    let epoch = early[0].placement().0.max(2);
    while early.iter().any(|node| node.placement().0 < epoch) {
        runtime::sleep(Duration::from_millis(5)).await;
    }

    let relocated = common::cluster(late_count, 1).members;
    for (member, moved) in cluster.members[early_count..].iter_mut().zip(relocated) {
        member.peer = moved.peer;
    }
    for late in start_all(&cluster, early_count..cluster.members.len()).await {
        let served =
            async { while common::run(&late, &["SET", "key", "value"]).await != Reply::OK {} };
        runtime::timeout(Duration::from_secs(20), served)
            .await
            .expect("the late member serves a write");
    }
}

/// Starts the members at `indexes` concurrently.
async fn start_all(cluster: &ClusterConfig, indexes: Range<usize>) -> Vec<Rc<Node>> {
    let start = |index| {
        runtime::spawn(Node::start(common::config(cluster, index), Box::new(MemoryDisk::new())))
    };
    let mut nodes = Vec::new();
    for node in indexes.map(start).collect::<Vec<_>>() {
        nodes.push(node.await.unwrap().unwrap());
    }
    nodes
}

/// Listens at `at` as a fake peer that knows no member and so accepts every join request.
async fn run_fake_peer(at: SocketAddr) {
    run_watching_peer(at, Rc::default()).await;
}

/// Like `run_fake_peer`, and sets the flag when a node requests the placement map.
async fn run_watching_peer(at: SocketAddr, is_map_requested: Rc<Cell<bool>>) {
    let listener = TcpListener::bind(at).await.unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        drop(runtime::spawn(answer_joins(stream, Rc::clone(&is_map_requested))));
    }
}

async fn answer_joins(stream: TcpStream, is_map_requested: Rc<Cell<bool>>) {
    let (mut reader, mut writer) = stream.into_split();
    let mut buffer = BytesMut::new();
    while matches!(reader.read(&mut buffer).await, Ok(1..)) {
        while let Some(frame) = common::next_frame(&mut buffer) {
            is_map_requested.update(|earlier| earlier || matches!(frame, Frame::MapRequest(_)));
            if let Frame::Join(join) = frame {
                let reply = JoinReply { id: join.id, ..JoinReply::default() };
                let mut bytes = BytesMut::new();
                peer::encode(&Frame::JoinReply(reply), &mut bytes).unwrap();
                writer.write_all(&bytes).await.unwrap();
            }
        }
    }
}

/// Returns a configuration with two members: the node under test and the fake peer.
fn cluster() -> ClusterConfig {
    let mut cluster = common::cluster(2, 1);
    for (member, name) in cluster.members.iter_mut().zip(["tested", FAKE_PEER]) {
        member.name = name.to_owned();
    }
    cluster
}
