use evenkeel_core::placement::MapCommand;

use super::*;
use crate::config::Endpoint;

fn node(replica: u64, name: &str) -> NodeInfo {
    let address = "127.0.0.1:1".parse().expect("an address");
    let (replica, name) = (ReplicaId(replica), name.to_owned());
    NodeInfo { replica, name, peer_address: address, client_address: address }
}

fn alone(address: SocketAddr) -> [Member; 1] {
    let at = Endpoint::Address(address);
    [Member { name: "me".to_owned(), peer: at.clone(), client: at }]
}

/// Goal: the vote of a removed node counts until the voters have changed, so it is still sent to, and told of
/// its removal; but not when another has its name.
#[test]
fn a_removed_replica_can_be_sent_to_until_another_has_its_name() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let peers = Rc::new(Peers::new(me, &alone(address)));
    let mut map = PlacementMap::initial(vec![node(1, "me")], 1).expect("a map");
    let mut change = |command: MapCommand| {
        map.apply(&command).expect("it may be changed so");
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
    assert!(is_known(2), "removed, and still sent to");
    let mut told = BytesMut::new();
    peers.link("other").expect("it stays").send_queue.borrow_mut().take_turn(&mut told);
    assert!(
        matches!(peer::decode(&mut told), Ok(Some(Frame::MapReply(map))) if map.epoch == epoch)
    );
    let epoch = change(MapCommand::Expect { at_epoch: epoch, name: name() });
    change(admit(epoch, 3));
    assert!(!is_known(2) && is_known(3), "the name is another's");
}

/// Goal: a node says where it is for as long as the map has it elsewhere. Method: a map that follows.
#[test]
fn a_node_that_has_moved_says_so_until_the_map_knows_it() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let address = SocketAddr::from(([127, 0, 0, 1], 2));
    let peers = Rc::new(Peers::new(me, &alone(address)));
    let said = || peers.hello("other").peer_address;
    let mut map = PlacementMap::initial(vec![node(1, "me")], 1).expect("a map");
    peers.update(&map);
    assert_eq!(said(), "127.0.0.1:2");
    let node = ReplicaId(1);
    let (peer_address, client_address) = (address, address);
    let follow = MapCommand::SetAddresses { at_epoch: 1, node, peer_address, client_address };
    map.apply(&follow).expect("it may be changed so");
    peers.update(&map);
    assert_eq!(said(), "");
}

/// Goal: a large write is not given up while its peer takes it. Method: twice as much as a peer takes within the
/// time of silence, and as the kernel holds.
#[test]
fn a_slow_peer_is_no_silent_one() {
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
        let (_, mut writer) = stream.into_split();
        write_while_taken(&mut writer, &vec![0; STEP_COUNT * STEP_BYTES]).await.unwrap();
        reading.abort();
    });
}

/// Goal: an earlier copy is told nothing, but it does not cost a healthy node of its name the link.
#[test]
fn only_the_copy_is_shunned() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let peers = Rc::new(Peers::new(me, &[]));
    peers.update(&PlacementMap::initial(vec![node(1, "me"), node(2, "other")], 1).expect("a map"));
    let link = peers.link("other").expect("the map has it");
    let shuns = |node, age_us| {
        peers.fence_peer(&Hello { node, name: "other".to_owned(), age_us, ..Hello::default() });
        link.is_fenced.get()
    };
    link.last_remote_reply_us.set(runtime::clock::monotonic_us() + 1);
    runtime::block_on(async { runtime::sleep(Duration::from_millis(2)).await });
    assert!(!shuns(3, 1), "another life has taken its place");
    assert!(!shuns(2, u64::MAX), "the original runs beside it");
    assert!(shuns(2, 1));
    link.heard();
    assert!(!link.is_fenced.get());
    runtime::block_on(async { runtime::sleep(Duration::from_micros(SILENCE_US_MAX)).await });
    assert!(
        shuns(2, u64::MAX),
        "a copy of a whole machine is as old as the original, which is gone"
    );
}

/// Goal: no vouch leaves without word of how far the log is durable, however soon after the last one.
#[test]
fn every_batch_says_how_long_the_log_is() {
    let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
    let (peers, link) = (Peers::new(me, &[]), Link::new("other".to_owned(), None));
    for durable in [7, 8] {
        peers.durable.set(durable);
        let mut bytes = BytesMut::new();
        close_batch(&peers, &link, &mut vec![Envelope::default()], &mut bytes);
        let frame = peer::decode(&mut bytes).unwrap();
        assert!(matches!(frame, Some(Frame::Consensus(batch)) if batch.durable == durable));
    }
}
