use std::pin::pin;
use std::time::Duration;

use evenkeel_core::placement::MapCommand;
use evenkeel_runtime::net::TcpStream;
use evenkeel_wire::peer::consensus::Envelope;

use super::connection::{close_batch, wait_for_close};
use super::*;
use crate::config::Endpoint;

fn node(replica: u64, name: &str) -> NodeInfo {
    let address = "127.0.0.1:1".parse().expect("an address");
    let replica = ReplicaId(replica);
    let name = name.to_owned();
    NodeInfo { replica, name, peer_address: address, client_address: address }
}

fn alone(address: SocketAddr) -> [Member; 1] {
    let at = Endpoint::Address(address);
    [Member { name: "me".to_owned(), peer: at.clone(), client: at }]
}

/// A removed node's vote counts until the voters have changed, so it still receives messages and
/// the new map. That ends when another node takes its name.
#[test]
fn a_removed_replica_is_reachable_until_its_name_is_reused() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let peers = Rc::new(Peers::new(me, &alone(address)));
    let mut map = PlacementMap::initial(vec![node(1, "me")], 1).expect("a map");
    let mut change = |command: MapCommand| {
        map.apply(&command).expect("the command is valid");
        peers.update(&map);
        map.epoch()
    };
    let name = || "other".to_owned();
    let admit = |at_epoch, replica| {
        let NodeInfo { replica, name, peer_address, client_address } = node(replica, "other");
        MapCommand::Admit { at_epoch, name, replica, peer_address, client_address }
    };
    let is_known = |replica| peers.by_replica.borrow().contains_key(&ReplicaId(replica));
    let epoch = change(MapCommand::Expect { at_epoch: 1, name: name() });
    let epoch = change(admit(epoch, 2));
    assert!(is_known(2));
    let epoch = change(MapCommand::Remove { at_epoch: epoch, name: name() });
    assert!(is_known(2), "a removed replica is still reachable");
    let mut sent = BytesMut::new();
    peers.link("other").expect("the link is kept").send_queue.borrow_mut().take_batch(&mut sent);
    assert!(
        matches!(peer::decode(&mut sent), Ok(Some(Frame::MapReply(map))) if map.epoch == epoch)
    );
    let epoch = change(MapCommand::Expect { at_epoch: epoch, name: name() });
    let link = peers.link("other").expect("the link is kept");
    link.reported.replica.set(2);
    link.last_received_us.set(u64::MAX);
    assert!(peers.is_connected("other"));
    change(admit(epoch, 3));
    assert!(!peers.is_connected("other"), "the new replica has not connected yet");
    assert!(!is_known(2) && is_known(3), "another replica has taken the name");
}

/// A node advertises its address for as long as the map has a different one.
#[test]
fn a_moved_node_advertises_its_address_until_the_map_has_it() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let address = SocketAddr::from(([127, 0, 0, 1], 2));
    let peers = Rc::new(Peers::new(me, &alone(address)));
    let advertised = || peers.hello("other").peer_address;
    let mut map = PlacementMap::initial(vec![node(1, "me")], 1).expect("a map");
    peers.update(&map);
    assert_eq!(advertised(), "127.0.0.1:2");
    let node = ReplicaId(1);
    let peer_address = address;
    let client_address = address;
    let set_addresses =
        MapCommand::SetAddresses { at_epoch: 1, node, peer_address, client_address };
    map.apply(&set_addresses).expect("the command is valid");
    peers.update(&map);
    assert_eq!(advertised(), "");
}

/// A large write does not time out while the peer keeps reading. The write is twice what the peer
/// reads within `SILENCE_US_MAX` plus the kernel's buffers.
#[test]
fn a_write_to_a_slow_peer_does_not_time_out() {
    const STEP_BYTES: usize = 1 << 20;
    const STEP_COUNT: usize = 64;
    runtime::block_on(async {
        let listener = runtime::net::TcpListener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut reader, _open) = listener.accept().await.unwrap().0.into_split();
        let reading = runtime::spawn(async move {
            let mut bytes = BytesMut::with_capacity(STEP_BYTES);
            while reader.read(&mut bytes).await.is_ok_and(|size| 0 < size) {
                if STEP_BYTES <= bytes.len() {
                    bytes.clear();
                    runtime::sleep(Duration::from_millis(50)).await;
                }
            }
        });
        let writer = Watchdog::default().share(stream.into_split().1);
        writer.write(&mut BytesMut::zeroed(STEP_COUNT * STEP_BYTES), &Cell::new(0)).await.unwrap();
        reading.abort();
    });
}

/// A node on a stale copy of its data directory is fenced, but a healthy node with the same name
/// keeps its link.
#[test]
fn only_the_stale_copy_is_fenced() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let peers = Rc::new(Peers::new(me, &[]));
    peers.update(&PlacementMap::initial(vec![node(1, "me"), node(2, "other")], 1).expect("a map"));
    let link = peers.link("other").expect("the member is in the map");
    let fences = |node, age_us| {
        peers.fence_peer(&Hello { node, name: "other".to_owned(), age_us, ..Hello::default() });
        link.is_fenced.get()
    };
    link.last_received_us.set(runtime::clock::monotonic_us() + 1);
    runtime::block_on(async { runtime::sleep(Duration::from_millis(2)).await });
    assert!(!fences(3, 1), "the link belongs to another incarnation");
    assert!(!fences(2, u64::MAX), "the original is still running");
    assert!(fences(2, 1));
    link.record_received();
    assert!(!link.is_fenced.get());
    runtime::block_on(async { runtime::sleep(Duration::from_micros(SILENCE_US_MAX)).await });
    assert!(
        fences(2, u64::MAX),
        "a machine clone reports the uptime of the original, which is gone"
    );
}

/// Every batch carries the durable sequence number, so no durable ack is sent without it.
#[test]
fn every_batch_carries_the_durable_sequence_number() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let peers = Peers::new(me, &[]);
    let link = Link::new("other".to_owned(), None);
    for durable in [7, 8] {
        peers.durable.set(durable);
        let mut bytes = BytesMut::new();
        let mut frame = RaftBatch::default();
        frame.batch.messages.push(Envelope::default());
        close_batch(&peers, &link, &mut frame, &mut bytes);
        let frame = peer::decode(&mut bytes).unwrap();
        assert!(matches!(frame, Some(Frame::Consensus(batch)) if batch.durable == durable));
    }
}

/// Returns the peers of a node whose map has one other member, and the link to that member.
fn peers_with_one_link() -> (Rc<Peers>, Rc<Link>) {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let peers = Rc::new(Peers::new(me, &[]));
    peers.update(&PlacementMap::initial(vec![node(1, "me"), node(2, "other")], 1).expect("a map"));
    let link = peers.link("other").expect("the member is in the map");
    (peers, link)
}

/// Otherwise a peer that was paused or down would wait for TCP to retransmit the lost SYN.
#[test]
fn an_inbound_connection_restarts_a_pending_dial() {
    runtime::block_on(async {
        let (peers, link) = peers_with_one_link();
        let is_restarted =
            async || runtime::timeout(Duration::ZERO, link.redial.notified()).await.is_ok();
        assert!(!is_restarted().await);
        peers.on_hello(&Hello { node: 2, name: "other".to_owned(), ..Hello::default() });
        assert!(is_restarted().await);
    });
}

/// After a long partition, TCP's retransmission backoff would keep the old connection silent.
#[test]
fn a_peer_that_receives_nothing_gets_a_new_connection() {
    runtime::block_on(async {
        let (peers, link) = peers_with_one_link();
        let stays_connected = |receives_nothing| {
            let name = "other".to_owned();
            peers.on_hello(&Hello { node: 2, name, receives_nothing, ..Hello::default() });
            link.check_connected().is_ok()
        };
        link.connected.set(true);
        link.connected_at_us.set(runtime::clock::monotonic_us().max(1));
        assert!(stays_connected(true), "a new connection may not have delivered anything yet");
        runtime::sleep(Duration::from_micros(SILENCE_US_MAX + 1_000)).await;
        assert!(stays_connected(false));
        assert!(!stays_connected(true));
    });
}

/// A node that is still starting closes connections at once, and frames written to those are lost.
/// A later close must not start a redial by itself, which can cost a healthy leader its quorum.
#[test]
fn only_an_immediate_close_counts_as_a_refusal() {
    runtime::block_on(async {
        let listener = runtime::net::TcpListener::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let silence = Duration::from_micros(SILENCE_US_MAX);
        for is_immediate in [true, false] {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (accepted, _) = listener.accept().await.unwrap();
            let (mut reader, _writer) = stream.into_split();
            let link = Link::new(String::new(), None);
            let mut refusal = pin!(wait_for_close(&link, &mut reader));
            if !is_immediate {
                assert!(runtime::timeout(silence + silence / 4, &mut refusal).await.is_err());
            }
            drop(accepted);
            assert_eq!(runtime::timeout(silence, refusal).await.is_ok(), is_immediate);
        }
    });
}

#[test]
fn only_an_unanswered_frame_makes_an_on_demand_link_unresponsive() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(9), name: "n9".to_owned() };
    let peers = Rc::new(Peers::new(me, &[]));
    let map = PlacementMap::initial((1..=9).map(|it| node(it, &format!("n{it}"))).collect(), 1);
    peers.update(&map.unwrap().starting_at(catalog::VERSION_SUPPORTED).unwrap());
    let links = ["n1", "n7", "n8"].map(|name| peers.link(name).unwrap());
    peers.send(ReplicaId(8), &peers.map_reply());
    assert_eq!(links.each_ref().map(|it| it.is_unused()), [false, true, false]);
    links[2].on_failure();
    assert!(!links[2].is_open() && !peers.is_cut_off_from(ReplicaId(8)));
    runtime::block_on(async { runtime::sleep(Duration::from_micros(SILENCE_US_MAX)).await });
    assert_eq!(links.each_ref().map(|it| it.is_responsive()), [false, true, false]);

    let next_hello = || {
        links[2].tick_on_demand(runtime::clock::monotonic_us());
        links[2].take_due_hello()
    };
    assert_eq!(next_hello(), Some(true));
    links[2].record_hello(false);
    assert_eq!((links[2].is_responsive(), next_hello()), (true, None));
    links[2].record_received();
    assert_eq!(next_hello(), Some(false));
    assert!(peers.is_cut_off_from(ReplicaId(8)), "only one direction works");
    links[2].on_written();
    assert!(!peers.is_cut_off_from(ReplicaId(8)));
}

#[test]
fn a_link_that_was_never_used_is_asked_for_its_version() {
    let identity = |id| NodeIdentity { cluster: 1, replica: ReplicaId(id), name: format!("n{id}") };
    let peers = Rc::new(Peers::new(identity(9), &[]));
    let map = PlacementMap::initial((1..=9).map(|id| node(id, &format!("n{id}"))).collect(), 1);
    peers.update(&map.unwrap().starting_at(catalog::VERSION_SUPPORTED).unwrap());
    let since_us = runtime::clock::monotonic_us();
    for member in [6, 7, 8].map(identity) {
        assert!(!peers.have_reported_since(since_us));
        assert_eq!(peers.link(&member.name).unwrap().take_due_hello(), Some(true));
        peers.on_hello(&member.hello("n9", 1));
        assert_eq!(peers.supported_version(&member.name), Some(catalog::VERSION_SUPPORTED));
    }
    assert!(peers.have_reported_since(since_us));
}

#[test]
fn the_watchdog_completes_a_write_and_reports_while_the_thread_computes() {
    use std::io::Read as _;

    use futures_util::FutureExt as _;

    const SIZE: usize = 16 << 20;
    runtime::block_on(async {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let watchdog = Watchdog::default();
        let mut peer = listener.accept().unwrap().0;
        let writer = watchdog.share(stream.into_split().1);
        assert!(writer.write(&mut BytesMut::zeroed(SIZE), &Cell::new(0)).now_or_never().is_none());
        watchdog.feed(crate::context::now(), Micros(1000));
        let reading = std::thread::spawn(move || {
            let mut bytes = vec![0; SIZE + 100];
            peer.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            peer.read_exact(&mut bytes).unwrap();
            BytesMut::from(&bytes[SIZE..])
        });
        while !reading.is_finished() {}
        let frame = peer::decode_any(&mut reading.join().unwrap());
        assert!(format!("{frame:?}").contains("Busy("), "{frame:?}");
        assert!(watchdog.busy_since(&mut 0).is_some());
    });
}
