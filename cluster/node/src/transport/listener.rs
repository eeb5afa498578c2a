//! Inbound connections from peers: the handshake, admission checks, and dispatch of frames.
//!
//! Invariant: a frame reaches the `PeerHandler` only after the sender's identity is durably
//! recorded. A connection that a newer one has superseded is closed at its next frame.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::VERSION_SERVED_MIN;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::{TcpListener, TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::messages::{Forward, Hello, Join, JoinReply};
use evenkeel_wire::peer::raft::RaftBatch;
use evenkeel_wire::peer::relay::Relay;
use evenkeel_wire::peer::{
    self, AnyMessage, Message as Frame, membership, multi_master, primary_replica, pubsub,
};

use crate::config::NODE_COUNT_MAX;
use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::observe::{Fact, observe};
use crate::transport::link::{Connection, Link, NodeIdentity, Peers, encode};
use crate::transport::rollback_guard::Verdict;
use crate::transport::security::{Origin, Security};

pub(crate) use self::callers::Callers;
pub(crate) use self::refusals::Refusals;

mod callers;
mod refusals;

/// The value of `JoinReply::refused` for a member with a known incarnation. Part of the wire
/// format.
pub(crate) const REFUSED_AS_KNOWN: &str = "met";

/// A peer must send its `Hello` within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of concurrent peer connections, far more than a cluster needs.
const CONNECTION_COUNT_MAX: usize = 4 * NODE_COUNT_MAX;

const NOT_READY: &str = "this node is still starting";

const ANOTHER_BOOTSTRAP: &str = "it belongs to another bootstrap of this cluster: the cluster was \
    bootstrapped again on empty data directories, and some nodes now use the old directories; \
    start all nodes on directories from the same bootstrap (`node.dir`)";

const LOG_ROLLED_BACK: &str = "its log is shorter than it reported before, so it has lost \
    acknowledged writes: it runs on an earlier copy of its data directory, or its disk lost \
    flushed data; start it on its current data directory, or, once the other nodes serve all \
    shards, keep this directory under another name and start it on an empty one";

/// Size of a newly allocated read buffer, in bytes.
pub(crate) const READ_BYTES: usize = 64 * 1024;

/// Minimum free space in the buffer before a read, in bytes.
const READ_BYTES_MIN: usize = 8 * 1024;

/// An empty read buffer that large frames have grown to this size is freed.
const FREED_BYTES_MIN: usize = 6 * 1024 * 1024;

/// Size of the duplicate window in words of 64 request ids. It covers more requests than two
/// consecutive frames hold.
const WINDOW_WORDS: usize = 64;

/// Detects requests that the network duplicated on one connection. A write that changes nothing is
/// not logged, so a duplicate could take effect later without the client being told.
struct DuplicateFilter {
    newest: u64,
    /// Bitmap of the ids seen up to `newest`, indexed by id modulo the number of bits.
    seen: [u64; WINDOW_WORDS],
}

/// The first frame of a connection.
enum Opening {
    Hello(Hello),
    Relay(Box<Relay>),
}

/// The state shared by all inbound connections.
pub(crate) struct ListenerState<H> {
    me: NodeIdentity,
    phase: RefCell<Phase<H>>,
    connections: Cell<usize>,
    /// Number of connections accepted so far, which is also the number of the latest one.
    accepted: Cell<u64>,
    /// Members that were told that this node does not know them, each with the connection number.
    /// Frames on an older connection come from a previous incarnation that was never recorded. They
    /// must be ignored, because the next incarnation may use the same identity.
    unknown_since: RefCell<BTreeMap<String, u64>>,
    /// The newest connection of each replica. An abandoned connection can still deliver stale
    /// frames many seconds later, such as an outdated request to take over leadership.
    newest: RefCell<BTreeMap<ReplicaId, u64>>,
    /// Incremented when `unknown_since` or `newest` changes. A connection is checked again only
    /// then.
    generation: Cell<u64>,
    security: Security,
    pub(crate) callers: Callers,
}

/// The startup phase of this node, which determines how the listener responds.
pub(crate) enum Phase<H> {
    /// The node is reading its data directory. It does not know its members yet and answers
    /// nothing.
    Recovering,
    /// The data directory was empty, so the node knows no members. Holds its encoded initial map.
    Forming(Bytes),
    Running(Rc<H>),
}

impl<H> Clone for Phase<H> {
    fn clone(&self) -> Phase<H> {
        match self {
            Phase::Recovering => Phase::Recovering,
            Phase::Forming(map) => Phase::Forming(map.clone()),
            Phase::Running(handler) => Phase::Running(Rc::clone(handler)),
        }
    }
}

/// The interface of a running node that the listener uses.
pub(crate) trait PeerHandler: 'static {
    fn peers(&self) -> &Peers;

    /// Returns whether the sender belongs to another bootstrap of a cluster with the same id.
    fn is_from_another_bootstrap(&self, hello: &Hello) -> bool;

    /// Ends the process if the sender, which is from another bootstrap, shows that this node has left its cluster.
    fn exit_if_claimed(&self, hello: &Hello);

    /// Durably records the sender's identity. Its frames are handled only afterwards.
    async fn record_member(&self, name: &str, replica: ReplicaId);

    /// Records the sender's bootstrap token, if it has one.
    fn record_bootstrap_token(&self, hello: &Hello);

    /// Answers a node that starts on an empty data directory.
    fn answer_join(&self, join: &Join) -> JoinReply;

    /// Handles a frame of primary-replica replication.
    fn receive_primary_replica(
        &self,
        from: ReplicaId,
        name: &str,
        message: primary_replica::Message,
    );

    /// Handles a frame of multi-master replication.
    fn receive_multi_master(&self, from: ReplicaId, name: &str, message: multi_master::Message);

    /// Handles a frame about the state of the members.
    fn receive_membership(&self, from: ReplicaId, message: membership::Message);

    /// Handles a frame of pub/sub.
    fn receive_pubsub(&self, from: ReplicaId, frame: &pubsub::Frame);

    /// Handles consensus messages with Raft terms.
    fn receive_raft(&self, from: ReplicaId, name: &str, frame: RaftBatch);

    /// Handles any other frame.
    fn receive(&self, from: ReplicaId, name: &str, frame: Frame);
}

impl DuplicateFilter {
    fn new() -> DuplicateFilter {
        DuplicateFilter { newest: 0, seen: [0; WINDOW_WORDS] }
    }

    /// Returns whether a request is a write that the network duplicated. A sender's own retry is
    /// flagged and is served. So is any read, which is resent with the same id if its reply is
    /// lost.
    fn must_ignore(&mut self, forward: &Forward) -> bool {
        0 < forward.session && !forward.is_retry && self.is_duplicate(forward.id)
    }

    /// Records `id` and returns whether it was seen before. Returns `false` for an id older than
    /// the window.
    fn is_duplicate(&mut self, id: u64) -> bool {
        let span = 64 * WINDOW_WORDS as u64;
        let word = (id / 64) as usize % WINDOW_WORDS;
        let bit = 1 << (id % 64);
        if self.newest < id {
            for passed in (self.newest + 1..=id).rev().take(span as usize) {
                self.seen[(passed / 64) as usize % WINDOW_WORDS] &= !(1 << (passed % 64));
            }
            self.newest = id;
        } else if span <= self.newest - id {
            return false;
        }
        let is_duplicate = self.seen[word] & bit != 0;
        self.seen[word] |= bit;
        is_duplicate
    }
}

impl<H: PeerHandler> ListenerState<H> {
    pub(crate) fn new(me: NodeIdentity, security: Security) -> ListenerState<H> {
        ListenerState {
            me,
            phase: RefCell::new(Phase::Recovering),
            connections: Cell::default(),
            accepted: Cell::default(),
            unknown_since: RefCell::default(),
            newest: RefCell::default(),
            generation: Cell::default(),
            security,
            callers: Callers::default(),
        }
    }

    pub(crate) fn set_phase(&self, phase: Phase<H>) {
        *self.phase.borrow_mut() = phase;
    }

    /// Reads the first frame of a new connection, and checks that its sender may talk to this node.
    async fn read_opening(
        &self,
        connection: &mut Connection,
        buffer: &mut BytesMut,
    ) -> Result<Opening, String> {
        let Connection { reader, channel, .. } = connection;
        let first = runtime::timeout(HELLO_TIMEOUT, read_frame(reader, buffer, || ())).await;
        let opening = match first {
            Ok(Ok(Some(AnyMessage::Base(Frame::Hello(hello))))) => Opening::Hello(hello),
            Ok(Ok(Some(AnyMessage::Relay(relay)))) => Opening::Relay(relay),
            _ => {
                self.security.check_unexpected_tls(channel, buffer);
                return Err("the peer sent no Hello".to_string());
            }
        };

        let hello = match &opening {
            Opening::Hello(hello) => hello,
            Opening::Relay(relay) => &relay.hello,
        };
        self.security.check_inbound(channel)?;
        self.check_sender(hello, |name| self.security.check_name(channel, name))?;
        Ok(opening)
    }

    /// Reads the `Hello` of the member whose frames another one relays to this node.
    async fn read_relayed_hello(
        &self,
        relay: &Relay,
        reader: &mut TcpReader,
        buffer: &mut BytesMut,
    ) -> Result<Hello, String> {
        let first = runtime::timeout(HELLO_TIMEOUT, next_frame(reader, buffer)).await;
        let Ok(Ok(Some(Frame::Hello(hello)))) = first else {
            return Err("the relayed peer sent no Hello".to_string());
        };
        // The relaying node has checked this name against the certificate.
        let check_name = |name: &str| match name == relay.from {
            true => Ok(()),
            false => Err("the relayed peer uses another node's identity".to_owned()),
        };
        self.check_sender(&hello, check_name)?;
        Ok(hello)
    }

    /// `check_name` says whether the connection may act as a node.
    fn check_sender(
        &self,
        hello: &Hello,
        check_name: impl Fn(&str) -> Result<(), String>,
    ) -> Result<(), String> {
        check_name(&hello.name)?;
        check_hello(hello, &self.me).map_err(|reason| self.refuse(hello, &reason))?;
        if let Phase::Running(handler) = &*self.phase.borrow() {
            handler.peers().check_version(hello).map_err(|reason| self.refuse(hello, &reason))?;
            // Frames are attributed to the replica id, so it must not be another member's.
            if let Some(owner) = handler.peers().name_of(ReplicaId(hello.node)) {
                check_name(&owner)?;
            }
        }
        Ok(())
    }

    /// Returns the running node, if the sender of `relay` is one of its members.
    fn handler_for(&self, relay: &Relay) -> Result<Rc<H>, String> {
        match &*self.phase.borrow() {
            Phase::Running(handler) if handler.peers().is_member(&relay.hello) => {
                Ok(Rc::clone(handler))
            }
            Phase::Running(_) => Err("only a member may take part in a relay".to_owned()),
            Phase::Forming(_) | Phase::Recovering => Err(NOT_READY.to_string()),
        }
    }

    /// Returns whether this node is empty, and its configuration does not list the sender.
    fn is_unlisted_caller(&self, hello: &Hello) -> bool {
        let Phase::Forming(encoded) = &*self.phase.borrow() else { return false };
        PlacementMap::decode(encoded).is_ok_and(|map| map.node_named(&hello.name).is_none())
    }

    /// Checks the `Hello` of a new connection from a node that has a replica id.
    fn admit(&self, hello: &Hello, connection: u64) -> Result<(), String> {
        let Phase::Running(handler) = &*self.phase.borrow() else {
            return Err(NOT_READY.to_string());
        };
        if handler.is_from_another_bootstrap(hello) {
            handler.exit_if_claimed(hello);
            return Err(self.refuse(hello, ANOTHER_BOOTSTRAP));
        }
        let rollback_guard = &handler.peers().rollback_guard;
        let verdict = rollback_guard.check(ReplicaId(hello.node), connection, hello.durable);
        if verdict != Verdict::Intact {
            // This cannot wait for the next connection, because by then the log may have grown.
            handler.peers().fence_peer(hello);
            if verdict == Verdict::Doubtful {
                return Err("the Hello is outdated, or its sender's log has shrunk".to_owned());
            }
            observe(handler.peers().replica(), PLACEMENT_GROUP, || {
                Fact::Shunned(ReplicaId(hello.node))
            });
            return Err(self.refuse(hello, LOG_ROLLED_BACK));
        }
        handler.peers().on_hello(hello);
        self.record_connection(ReplicaId(hello.node), connection);
        Ok(())
    }

    /// Passes a frame of an admitted connection to the handler.
    fn dispatch(&self, handler: &H, hello: &Hello, connection: u64, frame: AnyMessage) {
        let from = ReplicaId(hello.node);
        let rollback_guard = &handler.peers().rollback_guard;
        match frame {
            AnyMessage::Base(frame) => {
                rollback_guard.record(from, connection, durable_in(&frame));
                handler.receive(from, &hello.name, frame);
            }
            AnyMessage::Raft(frame) => {
                rollback_guard.record(from, connection, frame.batch.durable);
                handler.receive_raft(from, &hello.name, frame);
            }
            AnyMessage::PubSub(frame) => handler.receive_pubsub(from, &frame),
            AnyMessage::Membership(message) => handler.receive_membership(from, message),
            AnyMessage::MultiMaster(message) => {
                handler.receive_multi_master(from, &hello.name, message)
            }
            AnyMessage::PrimaryReplica(message) => {
                handler.receive_primary_replica(from, &hello.name, message);
            }
            _ => tracing::debug!("ignored an unexpected frame"),
        }
    }

    /// Records a refusal that needs an operator, and returns its reason.
    fn refuse(&self, hello: &Hello, reason: &str) -> String {
        self.security.refuse(&hello.name, reason)
    }

    /// Records a replica's connection, which supersedes its older ones.
    fn record_connection(&self, replica: ReplicaId, connection: u64) {
        let mut newest = self.newest.borrow_mut();
        let known = newest.entry(replica).or_default();
        *known = connection.max(*known);
        self.generation.update(|generation| generation + 1);
    }

    /// Records that a member was told on `connection` that this node does not know it.
    fn record_unknown(&self, name: String, connection: u64) {
        self.unknown_since.borrow_mut().insert(name, connection);
        self.generation.update(|generation| generation + 1);
    }

    fn is_superseded(&self, replica: ReplicaId, connection: u64) -> bool {
        self.newest.borrow().get(&replica).is_some_and(|newest| connection < *newest)
    }

    /// Returns whether a connection predates the one on which the member was told that it is
    /// unknown.
    fn is_of_old_incarnation(&self, name: &str, connection: u64) -> bool {
        self.unknown_since.borrow().get(name).is_some_and(|since| connection < *since)
    }
}

/// Accepts connections from peers and serves each in its own task.
pub(crate) async fn run_listener<H: PeerHandler>(
    state: Rc<ListenerState<H>>,
    listener: TcpListener,
) {
    loop {
        match listener.accept().await {
            Ok((_, address)) if !state.security.admits(address.ip()) => (),
            Ok((stream, _)) if state.connections.get() < CONNECTION_COUNT_MAX => {
                spawn_connection(&state, stream, Origin::Network);
            }
            Ok(_) => tracing::warn!("refused a peer connection: too many are open"),
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections from peers");
                runtime::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Like `run_listener`, for the connections of the other members in this process.
pub(crate) async fn serve_siblings<H: PeerHandler>(
    state: Rc<ListenerState<H>>,
    listener: TcpListener,
) {
    while let Ok((stream, _)) = listener.accept().await {
        spawn_connection(&state, stream, Origin::Sibling);
    }
}

fn spawn_connection<H: PeerHandler>(
    state: &Rc<ListenerState<H>>,
    stream: TcpStream,
    origin: Origin,
) {
    state.connections.set(state.connections.get() + 1);
    let number = state.accepted.get() + 1;
    state.accepted.set(number);

    let state = Rc::clone(state);
    drop(runtime::spawn(async move {
        if let Err(reason) = serve(&state, stream, origin, number).await {
            tracing::debug!(reason, "closed a peer connection");
        }
        state.connections.set(state.connections.get() - 1);
    }));
}

/// Serves one connection until it ends. An error is the reason for closing it.
async fn serve<H: PeerHandler>(
    state: &ListenerState<H>,
    stream: TcpStream,
    origin: Origin,
    number: u64,
) -> Result<(), String> {
    let mut buffer = BytesMut::new();
    let mut connection = Connection::of(state.security.accept(stream, origin, &mut buffer).await?);
    let hello = match state.read_opening(&mut connection, &mut buffer).await? {
        Opening::Hello(hello) => hello,
        Opening::Relay(relay) => {
            let handler = state.handler_for(&relay)?;
            if relay.to != state.me.name {
                return Box::pin(handler.peers().pass_on(&relay, connection, buffer)).await;
            }
            state.read_relayed_hello(&relay, &mut connection.reader, &mut buffer).await?
        }
    };

    if hello.node != 0 && state.is_unlisted_caller(&hello) {
        Box::pin(state.callers.record(&hello, &mut connection.reader, &mut buffer)).await;
        return Err(NOT_READY.to_string());
    }
    serve_frames(state, &hello, connection, buffer, number).await
}

/// Handles the frames that follow the `Hello` of the connection with this number.
async fn serve_frames<H: PeerHandler>(
    state: &ListenerState<H>,
    hello: &Hello,
    Connection { mut reader, mut writer, channel }: Connection,
    mut buffer: BytesMut,
    number: u64,
) -> Result<(), String> {
    let from = ReplicaId(hello.node);
    if hello.node != 0 {
        state.admit(hello, number)?;
    }
    let mut is_recorded = false;
    let mut duplicates = DuplicateFilter::new();
    let mut link = None::<Rc<Link>>;
    let mut checked_generation = None;
    loop {
        let on_progress = || link.iter().for_each(|link| link.record_received());
        let Some(frame) = read_frame(&mut reader, &mut buffer, on_progress).await? else {
            return Ok(());
        };
        state.security.check_inbound(&channel)?;
        if let AnyMessage::Base(Frame::Join(join)) = &frame {
            state.security.check_name(&channel, &join.name)?;
        }
        let generation = Some(state.generation.get());
        if checked_generation != generation && state.is_superseded(from, number) {
            return Err("the peer has opened a newer connection".to_string());
        }
        if let AnyMessage::Base(Frame::Forward(forward)) = &frame
            && duplicates.must_ignore(forward)
        {
            continue;
        }
        let phase = state.phase.borrow().clone();
        let recorder = match &phase {
            Phase::Running(handler) if !is_recorded => Some(handler),
            _ => None,
        };
        if let Some(handler) = recorder {
            handler.record_member(&hello.name, from).await;
            is_recorded = true;
        }
        // Checked after `record_member`, which waits for the disk: a `Join` may have been answered
        // in the meantime.
        if checked_generation != Some(state.generation.get())
            && state.is_of_old_incarnation(&hello.name, number)
        {
            return Err("the connection is from a previous, unrecorded incarnation".to_string());
        }
        checked_generation = generation;
        recorder.inspect(|handler| handler.record_bootstrap_token(hello));
        match (frame, phase) {
            (AnyMessage::Base(Frame::Join(join)), Phase::Running(handler)) => {
                let reply = handler.answer_join(&join);
                if reply.refused != REFUSED_AS_KNOWN {
                    state.record_unknown(join.name, number);
                }
                send_join_reply(&mut writer, reply).await?;
            }
            (AnyMessage::Base(Frame::Join(join)), Phase::Forming(placement)) => {
                state.record_unknown(join.name, number);
                let reply = JoinReply { id: join.id, placement, ..JoinReply::default() };
                send_join_reply(&mut writer, reply).await?;
            }
            (frame, Phase::Running(handler)) => {
                link = link.or_else(|| handler.peers().link(&hello.name));
                link.iter().for_each(|link| match &frame {
                    AnyMessage::Base(Frame::Hello(it)) => link.record_hello(it.receives_nothing),
                    _ => link.record_received(),
                });
                state.dispatch(&handler, hello, number, frame);
            }
            (_, Phase::Forming(_) | Phase::Recovering) => return Err(NOT_READY.to_string()),
        }
    }
}

fn durable_in(frame: &Frame) -> u64 {
    match frame {
        Frame::Hello(hello) => hello.durable,
        Frame::Consensus(batch) => batch.durable,
        _ => 0,
    }
}

async fn send_join_reply(writer: &mut TcpWriter, reply: JoinReply) -> Result<(), String> {
    let mut bytes = BytesMut::new();
    encode(&Frame::JoinReply(reply), &mut bytes);
    writer.write_all(&bytes).await.map_err(|error| error.to_string())
}

/// Reads the next frame. Returns `None` at the end of the stream.
pub(crate) async fn next_frame(
    reader: &mut TcpReader,
    buffer: &mut BytesMut,
) -> Result<Option<Frame>, String> {
    match read_frame(reader, buffer, || ()).await? {
        None => Ok(None),
        Some(AnyMessage::Base(frame)) => Ok(Some(frame)),
        Some(_) => Err("the peer sent an unexpected frame".to_string()),
    }
}

/// Like `next_frame`, but calls `on_progress` for each part of an incomplete frame, because a large
/// frame may take seconds to arrive.
async fn read_frame(
    reader: &mut TcpReader,
    buffer: &mut BytesMut,
    on_progress: impl Fn(),
) -> Result<Option<AnyMessage>, String> {
    loop {
        if let Some(frame) = peer::decode_any(buffer).map_err(|error| error.to_string())? {
            return Ok(Some(frame));
        }
        if !buffer.is_empty() {
            on_progress();
        }
        // A buffer stays allocated until its last frame is dropped, so reuse it instead of
        // allocating for each read. Rewind if possible, because its start is likely still in the
        // CPU cache.
        let is_rewound = buffer.is_empty() && buffer.try_reclaim(READ_BYTES);
        if is_rewound && buffer.try_reclaim(FREED_BYTES_MIN) {
            *buffer = BytesMut::with_capacity(READ_BYTES);
        } else if !is_rewound && buffer.capacity() - buffer.len() < READ_BYTES_MIN {
            buffer.reserve(READ_BYTES);
        }
        if reader.read(buffer).await.map_err(|error| error.to_string())? == 0 {
            return Ok(None);
        }
    }
}

/// Checks that a connection is meant for this node. An error is the reason for refusing it.
fn check_hello(hello: &Hello, me: &NodeIdentity) -> Result<(), String> {
    let version = u32::from(peer::VERSION);
    if hello.cluster != me.cluster {
        return Err(format!(
            "it belongs to another cluster: its `cluster.id` is {}, and this node's is {}; correct \
             the id or the peer addresses",
            hello.cluster, me.cluster
        ));
    }
    if !hello.to.is_empty() && hello.to != me.name {
        return Err(format!(
            "it expects `{:.255}` at this node's address; correct its `cluster.nodes` or the DNS \
             records",
            hello.to
        ));
    }
    if version < hello.version_min {
        return Err(format!(
            "it needs protocol version {}, and this node has only {version}; run compatible releases",
            hello.version_min
        ));
    }
    if hello.version_max < VERSION_SERVED_MIN {
        return Err(
            "its release is older than 0.5.0; stop it, and start it with this release".to_owned()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A duplicate is detected whatever the order in which ids arrive.
    #[test]
    fn duplicates_are_detected_in_any_order() {
        let mut duplicates = DuplicateFilter::new();
        for id in [5, 3, 900, 4, 64, 4_500, 901, 100_000] {
            assert!(!duplicates.is_duplicate(id), "{id}");
            assert!(duplicates.is_duplicate(id), "{id}");
        }
        assert!(!duplicates.is_duplicate(99_999));
        assert!(!duplicates.is_duplicate(5), "an id outside the window is not a duplicate");
    }

    /// A read whose reply was lost is served again, and so is a write that is flagged as a retry.
    #[test]
    fn retries_by_the_sender_are_served() {
        let mut duplicates = DuplicateFilter::new();
        let forward =
            |id, session, is_retry| Forward { id, session, is_retry, ..Forward::default() };
        assert!(!duplicates.must_ignore(&forward(1, 0, false)));
        assert!(!duplicates.must_ignore(&forward(1, 0, false)));
        assert!(!duplicates.must_ignore(&forward(2, 7, false)));
        assert!(!duplicates.must_ignore(&forward(2, 7, true)));
        assert!(duplicates.must_ignore(&forward(2, 7, false)));
    }
}
