//! What other members say to us: connections they dialled, frames they sent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::{TcpListener, TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::messages::{Forward, Hello, Join, JoinReply};
use evenkeel_wire::peer::{self, Message as Frame};

use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::observe::{Fact, observe};
use crate::transport::link::{Link, NodeIdentity, Peers, encode};
use crate::transport::rollback_guard::RollbackGuard;

/// What `JoinReply::refused` says of a member whose life is known.
pub(crate) const REFUSED_AS_KNOWN: &str = "met";

/// Who connects must say who they are within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// The most connections from peers at a time; more than this is not a cluster of ours.
const CONNECTION_COUNT_MAX: usize = 256;

const NOT_READY: &str = "this node is not ready for it yet";

const ANOTHER_FOUNDING: &str = "it is of another founding of this cluster: all nodes were once started on empty folders, \
    and now some run on those and some on the older ones; start all on the same (`node.dir`)";

const EARLIER_COPY: &str = "its log has less than it had, as an earlier copy of its folder would, or a disk that lost what \
    it had reported as flushed: it has forgotten what it vouched for; start it on its own folder, or on an empty one";

/// Of such nodes the log tells once in so many microseconds: they dial ten times a second.
const REFUSALS_TOLD_US: u64 = 10_000_000;

/// New memory for reads, in bytes, and the room that a read has at least.
const READ_BYTES: usize = 64 * 1024;

const READ_BYTES_MIN: usize = 8 * 1024;

/// Words of 64 requests each: more than two frames that follow each other hold.
const REQUEST_WORDS: usize = 64;

/// Which requests have come by a connection. A write that found nothing to do leaves no trace in the log: if the
/// network repeated its frame, it might find something the second time, and nobody would be told.
struct Requests {
    newest: u64,
    /// Of the newest and those before it, by their numbers modulo the count of bits.
    has_come: [u64; REQUEST_WORDS],
}

/// Where peers knock.
pub(crate) struct ListenerState<H> {
    me: NodeIdentity,
    phase: RefCell<Phase<H>>,
    connections: Cell<usize>,
    /// Connections accepted so far: numbers them in their order.
    accepted: Cell<u64>,
    /// Members that were told, on the connection of this number, that nobody here has met them. What
    /// an older connection still holds is from a life that is over and was never counted: it must
    /// not be counted now, because the life that follows may use the same identity.
    unmet: RefCell<BTreeMap<String, u64>>,
    /// The newest connection by which each replica speaks. A connection that was given up may still deliver what was
    /// on its way, many seconds later: that somebody should lead, say, to whom it is long since news.
    newest: RefCell<BTreeMap<ReplicaId, u64>>,
    /// Counts the changes of both: a connection that was found good stays so until the next one.
    news: Cell<u64>,
    rollback_guard: RollbackGuard,
    /// Until then the log is silent on nodes that are refused, by this node's monotonic clock.
    silent_until_us: Cell<u64>,
}

/// How far the node behind the door is.
pub(crate) enum Phase<H> {
    /// It reads its disk. It may have met whoever asks: until it knows, it says nothing.
    Recovering,
    /// Its disk was empty: it has met nobody. The map that it would begin with, encoded.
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

/// What the listener needs of a running node.
pub(crate) trait PeerHandler: 'static {
    fn peers(&self) -> &Peers;

    /// Whether the sender belongs to another bootstrap of a cluster with the same id.
    fn is_from_another_bootstrap(&self, hello: &Hello) -> bool;

    /// Durably records the sender's identity. Its frames are handled only afterwards.
    async fn record_member(&self, name: &str, replica: ReplicaId);

    /// Records the sender's bootstrap token, if it has one.
    fn record_bootstrap_token(&self, hello: &Hello);

    /// Answers a node that starts on an empty data directory.
    fn answer_join(&self, join: &Join) -> JoinReply;

    /// Handles any other frame.
    fn receive(&self, from: ReplicaId, name: &str, frame: Frame);
}

impl Requests {
    fn new() -> Requests {
        Requests { newest: 0, has_come: [0; REQUEST_WORDS] }
    }

    /// Whether the network has repeated it. A copy that its sender made says so, and a read may come as often as it
    /// likes: it is sent again, under the same number, when its answer is lost.
    fn must_ignore(&mut self, forward: &Forward) -> bool {
        0 < forward.session && !forward.is_copy && self.is_repeated(forward.id)
    }

    /// Whether it has come before; `false` if it is so old that nobody knows.
    fn is_repeated(&mut self, id: u64) -> bool {
        let span = 64 * REQUEST_WORDS as u64;
        let (word, bit) = ((id / 64) as usize % REQUEST_WORDS, 1 << (id % 64));
        if self.newest < id {
            for passed in (self.newest + 1..=id).rev().take(span as usize) {
                self.has_come[(passed / 64) as usize % REQUEST_WORDS] &= !(1 << (passed % 64));
            }
            self.newest = id;
        } else if span <= self.newest - id {
            return false;
        }
        let is_repeated = self.has_come[word] & bit != 0;
        self.has_come[word] |= bit;
        is_repeated
    }
}

impl<H: PeerHandler> ListenerState<H> {
    pub(crate) fn new(me: NodeIdentity) -> ListenerState<H> {
        ListenerState {
            me,
            phase: RefCell::new(Phase::Recovering),
            connections: Cell::default(),
            accepted: Cell::default(),
            unmet: RefCell::default(),
            newest: RefCell::default(),
            news: Cell::default(),
            rollback_guard: RollbackGuard::default(),
            silent_until_us: Cell::default(),
        }
    }

    pub(crate) fn set_phase(&self, phase: Phase<H>) {
        *self.phase.borrow_mut() = phase;
    }

    /// A node that has a life greets by a new connection.
    fn admit(&self, hello: &Hello, connection: u64) -> Result<(), String> {
        let Phase::Running(handler) = &*self.phase.borrow() else {
            return Err(NOT_READY.to_string());
        };
        if handler.is_from_another_bootstrap(hello) {
            return Err(self.refuse(hello, ANOTHER_FOUNDING));
        }
        if self.rollback_guard.has_shrunk(ReplicaId(hello.node), connection, hello.durable) {
            handler.peers().fence_peer(hello);
            observe(handler.peers().replica(), PLACEMENT_GROUP, || {
                Fact::Shunned(ReplicaId(hello.node))
            });
            return Err(self.refuse(hello, EARLIER_COPY));
        }
        handler.peers().met(hello);
        self.hears(ReplicaId(hello.node), connection);
        Ok(())
    }

    /// Somebody has to see to it.
    fn refuse(&self, hello: &Hello, why: &str) -> String {
        let now_us = runtime::clock::monotonic_us();
        if self.silent_until_us.get() <= now_us {
            self.silent_until_us.set(now_us + REFUSALS_TOLD_US);
            tracing::error!(name = hello.name, "refused a node: {why}");
        }
        why.to_string()
    }

    /// A replica speaks by this connection, and by no older one.
    fn hears(&self, replica: ReplicaId, connection: u64) {
        let mut newest = self.newest.borrow_mut();
        let known = newest.entry(replica).or_default();
        *known = connection.max(*known);
        self.news.update(|news| news + 1);
    }

    /// This member is told by this connection that nobody here has met it.
    fn disowns(&self, name: String, connection: u64) {
        self.unmet.borrow_mut().insert(name, connection);
        self.news.update(|news| news + 1);
    }

    fn is_given_up(&self, replica: ReplicaId, connection: u64) -> bool {
        self.newest.borrow().get(&replica).is_some_and(|newest| connection < *newest)
    }

    /// Whether a connection is older than the word that nobody has met this member.
    fn is_of_a_past_life(&self, name: &str, connection: u64) -> bool {
        self.unmet.borrow().get(name).is_some_and(|told| connection < *told)
    }
}

pub(crate) async fn run_listener<H: PeerHandler>(
    listener_state: Rc<ListenerState<H>>,
    listener: TcpListener,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) if listener_state.connections.get() < CONNECTION_COUNT_MAX => {
                listener_state.connections.set(listener_state.connections.get() + 1);
                let number = listener_state.accepted.get() + 1;
                listener_state.accepted.set(number);
                let listener_state = Rc::clone(&listener_state);
                drop(runtime::spawn(async move {
                    if let Err(reason) = serve(&listener_state, stream, number).await {
                        tracing::debug!(reason, "a peer's connection has ended");
                    }
                    listener_state.connections.set(listener_state.connections.get() - 1);
                }));
            }
            Ok(_) => tracing::warn!("too many connections from peers: one was closed at once"),
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections from peers");
                runtime::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve<H: PeerHandler>(
    listener_state: &ListenerState<H>,
    stream: TcpStream,
    number: u64,
) -> Result<(), String> {
    let (mut reader, mut writer) = stream.into_split();
    let mut buffer = BytesMut::new();
    let first = runtime::timeout(HELLO_TIMEOUT, next_frame(&mut reader, &mut buffer)).await;
    let Ok(Some(Frame::Hello(hello))) = first.map_err(|_| "it did not say who it is")? else {
        return Err("it did not say who it is".to_string());
    };
    check_hello(&hello, &listener_state.me)?;
    let from = ReplicaId(hello.node);
    if hello.node != 0 {
        listener_state.admit(&hello, number)?;
    }
    let (mut met, mut requests) = (false, Requests::new());
    let (mut link, mut known) = (None::<Rc<Link>>, None);
    loop {
        let heard = || link.iter().for_each(|link| link.heard());
        let Some(frame) = next_frame_of(&mut reader, &mut buffer, heard).await? else {
            return Ok(());
        };
        let news = Some(listener_state.news.get());
        if known != news && listener_state.is_given_up(from, number) {
            return Err("it has dialled anew since".to_string());
        }
        if let Frame::Forward(forward) = &frame
            && requests.must_ignore(forward)
        {
            continue;
        }
        let phase = listener_state.phase.borrow().clone();
        let meets =
            if let (Phase::Running(handler), false) = (&phase, met) { Some(handler) } else { None };
        if let Some(handler) = meets {
            handler.record_member(&hello.name, from).await;
            met = true;
        }
        // Asked after the meeting, which waits for the disk: the answer may have been given meanwhile.
        if known != Some(listener_state.news.get())
            && listener_state.is_of_a_past_life(&hello.name, number)
        {
            return Err("it speaks for a life that nobody has met and that is over".to_string());
        }
        known = news;
        meets.inspect(|handler| handler.record_bootstrap_token(&hello));
        match (frame, phase) {
            (Frame::Join(join), Phase::Running(handler)) => {
                let reply = handler.answer_join(&join);
                if reply.refused != REFUSED_AS_KNOWN {
                    listener_state.disowns(join.name, number);
                }
                answer(&mut writer, reply).await?;
            }
            (Frame::Join(join), Phase::Forming(placement)) => {
                listener_state.disowns(join.name, number);
                let reply = JoinReply { id: join.id, placement, ..JoinReply::default() };
                answer(&mut writer, reply).await?;
            }
            (frame, Phase::Running(handler)) => {
                link = link.or_else(|| handler.peers().link(&hello.name));
                link.iter().for_each(|link| link.heard());
                listener_state.rollback_guard.hear(from, number, durable_in(&frame));
                handler.receive(from, &hello.name, frame);
            }
            (_, Phase::Forming(_) | Phase::Recovering) => {
                return Err(NOT_READY.to_string());
            }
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

async fn answer(writer: &mut TcpWriter, reply: JoinReply) -> Result<(), String> {
    let mut bytes = BytesMut::new();
    encode(&Frame::JoinReply(reply), &mut bytes);
    writer.write_all(&bytes).await.map_err(|error| error.to_string())
}

/// The next frame; `None` at the end of the stream.
pub(crate) async fn next_frame(
    reader: &mut TcpReader,
    buffer: &mut BytesMut,
) -> Result<Option<Frame>, String> {
    next_frame_of(reader, buffer, || ()).await
}

/// The same; `goes_on` hears of each piece of one that is not whole yet, which may take seconds.
async fn next_frame_of(
    reader: &mut TcpReader,
    buffer: &mut BytesMut,
    goes_on: impl Fn(),
) -> Result<Option<Frame>, String> {
    loop {
        if let Some(frame) = peer::decode(buffer).map_err(|error| error.to_string())? {
            return Ok(Some(frame));
        }
        if !buffer.is_empty() {
            goes_on();
        }
        // What was read keeps its memory until the last frame of it is done with; new memory for each
        // read would be a waste. Its beginning is what the processor has at hand.
        let is_rewound = buffer.is_empty() && buffer.try_reclaim(READ_BYTES);
        if !is_rewound && buffer.capacity() - buffer.len() < READ_BYTES_MIN {
            buffer.reserve(READ_BYTES);
        }
        if reader.read(buffer).await.map_err(|error| error.to_string())? == 0 {
            return Ok(None);
        }
    }
}

fn check_hello(hello: &Hello, me: &NodeIdentity) -> Result<(), String> {
    let version = u32::from(peer::VERSION);
    if hello.cluster != me.cluster {
        tracing::warn!(
            name = hello.name,
            cluster = format!("{:016x}", hello.cluster),
            "refused a node of another cluster"
        );
        return Err("it belongs to another cluster".to_string());
    }
    if !hello.to.is_empty() && hello.to != me.name {
        return Err(format!("it is looking for `{}`", hello.to));
    }
    if hello.version_max < version || version < hello.version_min {
        tracing::warn!(name = hello.name, "refused a node that speaks no version of ours");
        return Err("it speaks no version of ours".to_string());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a request is known when it comes again, in whatever order others come. Method: some, twice each.
    #[test]
    fn a_request_comes_once() {
        let mut requests = Requests::new();
        for id in [5, 3, 900, 4, 64, 4_500, 901, 100_000] {
            assert!(!requests.is_repeated(id), "{id}");
            assert!(requests.is_repeated(id), "{id}");
        }
        assert!(!requests.is_repeated(99_999));
        assert!(!requests.is_repeated(5), "it is forgotten, not mistaken for another");
    }

    /// Goal: a read whose answer was lost is served again, and so is a write that says that it is a copy.
    #[test]
    fn what_its_sender_repeats_is_served() {
        let mut requests = Requests::new();
        let forward = |id, session, is_copy| Forward { id, session, is_copy, ..Forward::default() };
        assert!(!requests.must_ignore(&forward(1, 0, false)));
        assert!(!requests.must_ignore(&forward(1, 0, false)));
        assert!(!requests.must_ignore(&forward(2, 7, false)));
        assert!(!requests.must_ignore(&forward(2, 7, true)));
        assert!(requests.must_ignore(&forward(2, 7, false)));
    }
}
