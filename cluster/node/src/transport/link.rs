//! One link to each other member: what we have to say to it, over a connection we dialled.
//!
//! A link never gives up: it dials again until the node stops. What a broken connection swallowed is
//! not repeated here; the cores and the forwards notice by themselves.
//!
//! Members are found by what the configuration says, and where that is silent or wrong, by the map: so a
//! cluster whose addresses have all changed finds itself again, and a node that has joined is found by
//! those whose configuration does not know it. The map may need the vote of a node that has moved: so such a
//! node tells everybody whom it can reach where it is now, until the map knows it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::{Message, ReplicaId};
use evenkeel_core::placement::{NodeInfo, PlacementMap};
use evenkeel_runtime as runtime;
use evenkeel_runtime::Either;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::consensus::{ConsensusBatch, Envelope};
use evenkeel_wire::peer::messages::{Hello, KnownMember, MapReply};
use evenkeel_wire::peer::{self, Message as Frame, PeerError};
use tokio::sync::Notify;

use self::addresses::{Addresses, Dial};
use self::resolver::AdvertisedAddresses;
use self::wakeup::Wakeup;
use crate::config::Member;
use crate::diagnostics::counters::count;
use crate::transport::clock_drift::{ClockDrift, REPORT_INTERVAL_US, Reading};
use crate::transport::codec;
use crate::transport::send_queue::{Outgoing, SendQueue};

mod addresses;
pub(super) mod resolver;
mod wakeup;

/// How long a dial may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait before the next dial.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// Who calls is there: an attempt to dial it that has taken longer than this by then is given up for another one.
/// The request may have been lost while nobody was there, and TCP repeats it after a second only.
const DIAL_PATIENCE: Duration = Duration::from_millis(100);

/// A member that we keep writing to and never hear from: the connection may be half open.
const SILENCE_US_MAX: u64 = 1_500_000;

/// So much has to leave within that time: a link of less than 3 Mbit/s is taken for broken.
const PIECE_BYTES: usize = 512 * 1024;

/// A connection that has lasted for so long has led to whom we meant: a silent one is given up before.
const PROVEN_US: u64 = 3 * SILENCE_US_MAX;

/// A link that has written nothing for so many beats says that it is there; twice as many are `SILENCE_US_MAX`.
const QUIET_BEATS_MAX: u64 = 3;

/// Answers that wait for one peer, or are still to come, in bytes; a single one may be larger. More would be late:
/// who has asked waits for a second.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// No clock is slower than this one by more than one part in so many.
const CLOCK_PARTS: u64 = 100;

/// A frame of consensus messages is closed when it holds this much.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// What every connection says first.
#[derive(Debug, Clone)]
pub(crate) struct NodeIdentity {
    pub(crate) cluster: u64,
    pub(crate) replica: ReplicaId,
    pub(crate) name: String,
}

/// The way to one member.
pub(crate) struct Link {
    pub(crate) name: String,
    addresses: RefCell<Addresses>,
    send_queue: RefCell<SendQueue>,
    wakeup: Wakeup,
    /// Beats since anything was written.
    quiet_beats: Cell<u64>,
    /// Bytes of answers that are still to come: requests of its that are being served.
    promised: Cell<usize>,
    /// Some answers have left, or there is less to come.
    room: Notify,
    connected: Cell<bool>,
    /// It runs on an earlier copy of its folder, and is told nothing: see `copies`.
    is_fenced: Cell<bool>,
    /// It has called while it was not connected.
    called: Notify,
    /// When it was dialled, on this node's monotonic clock; 0: it is not, or who was dialled is no more.
    dialled_us: Cell<u64>,
    /// When a frame of its last arrived, on this node's monotonic clock.
    last_remote_reply_us: Cell<u64>,
    /// How fast its clock runs, and when it was last told of this one.
    clock_drift: RefCell<ClockDrift>,
    told_us: Cell<u64>,
}

/// Room for an answer, set aside until this is dropped.
pub(crate) struct Promise {
    link: Rc<Link>,
    size: usize,
}

impl Drop for Promise {
    fn drop(&mut self) {
        self.link.promised.set(self.link.promised.get() - self.size);
        self.link.room.notify_one();
    }
}

/// The ways to all other members.
pub(crate) struct Peers {
    me: NodeIdentity,
    /// Where this node is, by its own configuration,
    here: AdvertisedAddresses,
    /// and by the map.
    mapped: Cell<Option<SocketAddr>>,
    /// They stay as long as the node runs: who was removed must be told.
    links: RefCell<Vec<Rc<Link>>>,
    by_replica: RefCell<BTreeMap<ReplicaId, Rc<Link>>>,
    map_epoch: Cell<u64>,
    /// Those that this node knows: who is dialled is told.
    birthmarks: RefCell<Vec<KnownMember>>,
    /// How far this node's log is durable: see `copies`.
    durable: Cell<u64>,
    /// The map, encoded: who is dialled gets it first.
    map: RefCell<Bytes>,
    /// Empty: memory for the next frame of consensus messages, of any link.
    envelopes: Cell<Vec<Envelope>>,
    started: Cell<bool>,
    /// When the node stops, so do the links.
    stopped: Cell<bool>,
    /// How often the clock of a peer was found to drift more than leases allow.
    clock_alarms: Cell<u64>,
}

impl Link {
    fn new(name: String, configured: Option<SocketAddr>) -> Rc<Link> {
        Rc::new(Link {
            name,
            addresses: RefCell::new(Addresses::new(configured)),
            send_queue: RefCell::default(),
            wakeup: Wakeup::new(),
            quiet_beats: Cell::new(0),
            promised: Cell::new(0),
            room: Notify::new(),
            connected: Cell::new(false),
            is_fenced: Cell::new(false),
            called: Notify::new(),
            dialled_us: Cell::new(0),
            last_remote_reply_us: Cell::new(0),
            clock_drift: RefCell::default(),
            told_us: Cell::new(0),
        })
    }

    /// A frame of its has arrived.
    pub(crate) fn heard(&self) {
        self.last_remote_reply_us.set(runtime::clock::monotonic_us());
        self.is_fenced.set(false);
    }

    fn is_responsive(&self) -> bool {
        let (heard, now) = (self.last_remote_reply_us.get(), runtime::clock::monotonic_us());
        heard != 0 && now.saturating_sub(heard) < SILENCE_US_MAX
    }

    /// It is dialled anew.
    fn hang_up(&self) {
        self.dialled_us.set(0);
        self.wakeup.ring();
    }

    /// An error if who was dialled is no more.
    fn check(&self) -> std::io::Result<()> {
        match self.dialled_us.get() {
            0 => Err(std::io::ErrorKind::ConnectionReset.into()),
            _ => Ok(()),
        }
    }

    /// What this node's clock shows, if it is time to say so again; else 0.
    fn clock_to_tell(&self) -> u64 {
        let now_us = runtime::clock::monotonic_us();
        if now_us < self.told_us.get() + REPORT_INTERVAL_US {
            return 0;
        }
        self.told_us.set(now_us);
        now_us
    }
}

impl NodeIdentity {
    /// `to`: whom it is for; empty for whoever it may be.
    pub(crate) fn hello(&self, to: &str, map_epoch: u64) -> Hello {
        let version = u32::from(peer::VERSION);
        Hello {
            cluster: self.cluster,
            node: self.replica.0,
            name: self.name.clone(),
            version_min: version,
            version_max: version,
            map_epoch,
            to: to.to_owned(),
            peer_address: String::new(),
            age_us: runtime::clock::monotonic_us(),
            hears_nothing: false,
            birthmarks: Vec::new(),
            durable: 0,
        }
    }
}

impl Peers {
    /// `members`: this node among them.
    pub(crate) fn new(me: NodeIdentity, members: &[Member]) -> Peers {
        let own = members.iter().find(|member| member.name == me.name);
        let others = members.iter().filter(|member| member.name != me.name);
        let links = others.map(|member| Link::new(member.name.clone(), member.peer.address()));
        Peers {
            me: me.clone(),
            here: own.map(AdvertisedAddresses::of).unwrap_or_default(),
            mapped: Cell::new(None),
            links: RefCell::new(links.collect()),
            by_replica: RefCell::default(),
            map_epoch: Cell::new(0),
            birthmarks: RefCell::default(),
            durable: Cell::new(0),
            map: RefCell::default(),
            envelopes: Cell::default(),
            started: Cell::new(false),
            stopped: Cell::new(false),
            clock_alarms: Cell::new(0),
        }
    }

    /// Which life of each member counts from now on, and where the map says that it is.
    pub(crate) fn update(self: &Rc<Peers>, map: &PlacementMap) {
        // Who was removed may still have to vote on that, and be told; unless another has its name.
        let mut by_replica = self.by_replica.take();
        by_replica.retain(|_, link| map.node_named(&link.name).is_none());
        let removed: Vec<ReplicaId> = by_replica.keys().copied().collect();
        for node in map.nodes().iter().filter(|node| node.name != self.me.name) {
            let link = self.link(&node.name).unwrap_or_else(|| self.add(node));
            if link.addresses.borrow_mut().map(node.peer_address) && !link.connected.get() {
                link.called.notify_one();
            }
            by_replica.insert(node.replica, link);
        }
        *self.by_replica.borrow_mut() = by_replica;
        self.mapped.set(map.node(self.me.replica).map(|own| own.peer_address));
        *self.map.borrow_mut() = map.encode().into();
        self.map_epoch.set(map.epoch());
        // One that never had a vote says nothing that would show its epoch, as long as it has requests to pass on.
        for replica in removed {
            self.send(replica, &self.map_reply());
        }
    }

    fn map_reply(&self) -> Frame {
        let (epoch, placement) = (self.map_epoch.get(), self.map.borrow().clone());
        Frame::MapReply(MapReply { epoch, placement })
    }

    pub(crate) fn link(&self, name: &str) -> Option<Rc<Link>> {
        self.links.borrow().iter().find(|link| link.name == name).cloned()
    }

    fn add(self: &Rc<Peers>, node: &NodeInfo) -> Rc<Link> {
        let link = Link::new(node.name.clone(), None);
        link.addresses.borrow_mut().map(node.peer_address);
        self.links.borrow_mut().push(Rc::clone(&link));
        if self.started.get() {
            drop(runtime::spawn(run_link(Rc::clone(self), Rc::clone(&link))));
        }
        link
    }

    /// Queues a consensus message. To nobody we know: dropped, as the network might.
    pub(crate) fn consensus(&self, to: ReplicaId, group: u32, message: Message) {
        if let Some(link) = self.by_replica.borrow().get(&to) {
            let is_there = link.connected.get();
            if is_there || !matches!(message, Message::Heartbeat { .. }) {
                link.send_queue.borrow_mut().consensus(group, to, message);
                link.wakeup.ring();
            } // Whoever is away need not hear all of them when he comes back.
        }
    }

    /// Queues a frame. `false`: it will not be sent.
    pub(crate) fn send(&self, to: ReplicaId, frame: &Frame) -> bool {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&to) else { return false };
        let queued = link.send_queue.borrow_mut().frame(frame);
        link.wakeup.ring();
        queued.unwrap_or_else(|error| {
            tracing::error!(%error, "a frame was too large to be sent");
            false
        })
    }

    /// Sets room aside for an answer of so many bytes; `None`: there is too little now.
    pub(crate) fn promise(&self, to: ReplicaId, size: usize) -> Option<Promise> {
        let link = Rc::clone(self.by_replica.borrow().get(&to)?);
        let taken = link.promised.get() + link.send_queue.borrow().answer_bytes();
        if taken != 0 && ANSWER_BYTES_MAX < taken + size {
            return None;
        }
        link.promised.set(link.promised.get() + size);
        Some(Promise { link, size })
    }

    /// Ends when there may be more room for answers.
    pub(crate) async fn room(&self, to: ReplicaId) {
        let link = self.by_replica.borrow().get(&to).cloned();
        match link {
            Some(link) => link.room.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Queues an answer for which room was set aside: it will be sent.
    ///
    /// # Errors
    /// It is too large for any peer.
    pub(crate) fn answer(&self, promise: &Promise, answer: &Frame) -> Result<(), PeerError> {
        promise.link.send_queue.borrow_mut().answer(answer)?;
        promise.link.wakeup.ring();
        Ok(())
    }

    /// Queues a frame for whoever answers to this name now, though its life may be unknown here: only
    /// for questions that anybody may answer.
    pub(crate) fn ask(&self, name: &str, frame: &Frame) {
        let Some(link) = self.link(name) else { return };
        if let Err(error) = link.send_queue.borrow_mut().frame(frame) {
            tracing::error!(%error, "a frame was too large to be sent");
        }
        link.wakeup.ring();
    }

    /// What a connection to this member says first.
    fn hello(&self, to: &str) -> Hello {
        let mut hello = self.me.hello(to, self.map_epoch.get());
        if let (Some(here), Some(mapped)) = (self.here.peer.get(), self.mapped.get())
            && here != mapped
        {
            hello.peer_address = here.to_string();
        }
        hello.hears_nothing = self.link(to).is_some_and(|link| !link.is_responsive());
        Hello { durable: self.durable.get(), ..hello }
    }

    /// Who greets so is not dialled until it is heard again; unless the link is another's, who has taken its place or
    /// runs beside it.
    pub(crate) fn fence_peer(&self, hello: &Hello) {
        let by_replica = self.by_replica.borrow();
        let Some(link) = by_replica.get(&ReplicaId(hello.node)) else { return };
        let begun_us = runtime::clock::monotonic_us().saturating_sub(hello.age_us);
        // The copy of a whole machine has the original's age.
        if link.last_remote_reply_us.get() <= begun_us || !link.is_responsive() {
            link.is_fenced.set(true);
            link.hang_up();
        }
    }

    /// A member has introduced itself.
    pub(crate) fn met(&self, hello: &Hello) {
        let Some(link) = self.link(&hello.name) else { return };
        link.heard();
        if !link.connected.get() {
            link.addresses.borrow_mut().hear_call();
            link.called.notify_one();
        }
        let lasts_us = runtime::clock::monotonic_us().saturating_sub(link.dialled_us.get());
        if hello.hears_nothing && SILENCE_US_MAX < lasts_us {
            // After a broken way is whole again, TCP takes longer and longer to repeat what was lost. Answers come
            // by another connection, so nothing else would tell.
            link.hang_up();
        }
        self.note_advertised_address(&hello.name, hello);
        // Where an earlier process of it was, nobody may be left who would say that it is gone.
        let age_us = hello.age_us.saturating_add(hello.age_us / CLOCK_PARTS);
        let begun_us = runtime::clock::monotonic_us().saturating_sub(age_us);
        if hello.age_us != 0 && (1..begun_us).contains(&link.dialled_us.get()) {
            link.hang_up();
        }
    }

    /// Whether this member has been heard from lately.
    pub(crate) fn is_connected(&self, name: &str) -> bool {
        self.links.borrow().iter().any(|link| link.name == name && link.is_responsive())
    }

    /// Of the outbox that holds most.
    pub(crate) fn waiting_bytes_max(&self) -> usize {
        self.links.borrow().iter().map(|link| link.send_queue.borrow().bytes()).max().unwrap_or(0)
    }

    /// Another number when other members have been heard from lately.
    pub(crate) fn presence(&self) -> u32 {
        let links = self.links.borrow();
        links.iter().fold(0, |known, link| known.rotate_left(1) ^ u32::from(link.is_responsive()))
    }

    /// The same of whoever has this life of one.
    pub(crate) fn is_responsive(&self, replica: ReplicaId) -> bool {
        self.by_replica.borrow().get(&replica).is_some_and(|link| link.is_responsive())
    }

    pub(crate) fn start(self: &Rc<Peers>) {
        self.started.set(true);
        drop(runtime::spawn(beat(Rc::clone(self))));
        for link in &*self.links.borrow() {
            drop(runtime::spawn(run_link(Rc::clone(self), Rc::clone(link))));
        }
    }

    pub(crate) fn stop(&self) {
        self.stopped.set(true);
        self.links.borrow().iter().for_each(|link| link.wakeup.ring());
    }

    /// Compares a peer's clock, which showed `theirs_us` when it sent a frame, with this node's.
    pub(crate) fn compare_clocks(&self, name: &str, theirs_us: u64, ppm_max: u32) {
        let reading = Reading { theirs_us, ours_us: runtime::clock::monotonic_us() };
        let drift =
            self.link(name).and_then(|link| link.clock_drift.borrow_mut().hear(reading, ppm_max));
        if let Some(ppm) = drift {
            count(&self.clock_alarms);
            tracing::warn!(
                peer = name,
                ppm,
                ppm_max,
                "its clock and this one run at different speeds, more than leases allow for: reads may be old"
            );
        }
    }

    /// How often the clock of a peer was found to drift more than leases allow.
    pub(crate) fn clock_alarms(&self) -> u64 {
        self.clock_alarms.get()
    }

    /// The replica id of this node.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.me.replica
    }

    /// The epoch of the map last passed to `update`.
    pub(crate) fn map_epoch(&self) -> u64 {
        self.map_epoch.get()
    }

    /// The addresses that this node advertises.
    pub(crate) fn advertised(&self) -> &AdvertisedAddresses {
        &self.here
    }

    /// Sets how far this node's log is durable, which peers are told with each batch.
    pub(crate) fn set_durable(&self, sequence: u64) {
        self.durable.set(sequence);
    }

    /// Sets the bootstrap tokens that each new connection announces.
    pub(crate) fn set_bootstrap_tokens(&self, birthmarks: Vec<KnownMember>) {
        self.birthmarks.replace(birthmarks);
    }
}

/// One timer for all links: else each would set and cancel one for everything that it sends.
async fn beat(peers: Rc<Peers>) {
    while !peers.stopped.get() {
        runtime::next_tick(Duration::from_micros(SILENCE_US_MAX / 2 / QUIET_BEATS_MAX)).await;
        for link in &*peers.links.borrow() {
            link.quiet_beats.update(|beats| beats + 1);
            if QUIET_BEATS_MAX <= link.quiet_beats.get() {
                link.wakeup.ring();
            }
        }
    }
}

async fn run_link(peers: Rc<Peers>, link: Rc<Link>) {
    while !peers.stopped.get() {
        let address = link.addresses.borrow().next();
        let Some(address) = address.filter(|_| !link.is_fenced.get()) else {
            runtime::sleep(REDIAL_PAUSE).await;
            continue;
        };
        let stream = TcpStream::connect(address);
        let called = async {
            runtime::sleep(DIAL_PATIENCE).await;
            link.called.notified().await;
        };
        let dialled = runtime::either(runtime::timeout(CONNECT_TIMEOUT, stream), called).await;
        let Either::Left(dialled) = dialled else { continue };
        let mut dial = Dial::Failed;
        if let Ok(Ok(stream)) = dialled
            && !link.is_fenced.get()
        {
            link.connected.set(true);
            tracing::debug!(peer = link.name, "connected");
            let (mut reader, mut writer) = stream.into_split();
            let since_us = runtime::clock::monotonic_us();
            link.dialled_us.set(since_us);
            let writing = pin!(write_link(&peers, &link, &mut writer));
            let ended = runtime::either(writing, until_refused(&mut reader)).await;
            link.connected.set(false);
            link.dialled_us.set(0);
            tracing::debug!(peer = link.name, ?ended, "the connection has ended");
            let lasted = since_us + PROVEN_US < runtime::clock::monotonic_us();
            dial = if lasted { Dial::Proven } else { Dial::Brief };
        }
        link.addresses.borrow_mut().note(address, dial);
        if !peers.stopped.get() {
            runtime::sleep(REDIAL_PAUSE).await;
        }
    }
}

/// Ends if the other side hangs up at once, as who is not ready yet does: whoever only writes learns of that by what he
/// loses.
async fn until_refused(reader: &mut TcpReader) {
    let mut bytes = BytesMut::new(); // Nobody answers here.
    let refused = reader.read(&mut bytes);
    if runtime::timeout(Duration::from_micros(SILENCE_US_MAX), refused).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Writes what there is to say until the connection breaks or seems half open.
async fn write_link(peers: &Peers, link: &Link, writer: &mut TcpWriter) -> std::io::Result<()> {
    let mut bytes = BytesMut::new();
    let birthmarks = peers.birthmarks.borrow().clone();
    encode(&Frame::Hello(Hello { birthmarks, ..peers.hello(&link.name) }), &mut bytes);
    encode(&peers.map_reply(), &mut bytes);
    let since = link.dialled_us.get();
    loop {
        while !bytes.is_empty() {
            write_while_taken(writer, &bytes).await?;
            bytes.clear();
            link.quiet_beats.set(0);
            link.check()?;
            fill(peers, link, &mut bytes);
        }
        if peers.stopped.get() {
            return Ok(());
        }
        let silent_since = since.max(link.last_remote_reply_us.get());
        if silent_since + SILENCE_US_MAX < runtime::clock::monotonic_us() {
            return Err(std::io::ErrorKind::TimedOut.into());
        }
        link.wakeup.rung().await;
        link.check()?;
        fill(peers, link, &mut bytes);
        if QUIET_BEATS_MAX <= link.quiet_beats.get() && bytes.is_empty() {
            // Who has nothing to say, votes nowhere for instance, is there nevertheless.
            encode(&Frame::Hello(peers.hello(&link.name)), &mut bytes);
        }
    }
}

/// Gives up on a connection that takes nothing for a while, and not on one that takes long for all of it.
async fn write_while_taken(writer: &mut TcpWriter, bytes: &[u8]) -> std::io::Result<()> {
    for piece in bytes.chunks(PIECE_BYTES) {
        let written =
            runtime::timeout(Duration::from_micros(SILENCE_US_MAX), writer.write_all(piece));
        written.await.map_err(|_| std::io::ErrorKind::TimedOut)??;
    }
    Ok(())
}

/// Encodes what waits in the outbox: all that the cores have to say, and a turn of the rest.
fn fill(peers: &Peers, link: &Link, bytes: &mut BytesMut) {
    let mut send_queue = link.send_queue.borrow_mut();
    if send_queue.is_empty() {
        return;
    }
    let messages = send_queue.take_messages();
    let mut batch = peers.envelopes.take();
    let mut batch_bytes = 0;
    for Outgoing { group, to, message, size } in messages {
        if BATCH_BYTES < batch_bytes + size {
            close_batch(peers, link, &mut batch, bytes);
            batch_bytes = 0;
        }
        batch_bytes += size;
        batch.push(Envelope {
            shard: group,
            from: peers.me.replica.0,
            to: to.0,
            message: Some(codec::to_wire(message)),
        });
    }
    close_batch(peers, link, &mut batch, bytes);
    peers.envelopes.set(batch);
    if 0 < send_queue.answer_bytes() {
        link.room.notify_one();
    }
    send_queue.take_turn(bytes);
}

fn close_batch(peers: &Peers, link: &Link, batch: &mut Vec<Envelope>, bytes: &mut BytesMut) {
    if !batch.is_empty() {
        let messages = std::mem::take(batch);
        let map_epoch = peers.map_epoch.get();
        let (sent_us, durable) = (link.clock_to_tell(), peers.durable.get());
        let frame = Frame::Consensus(ConsensusBatch { map_epoch, messages, sent_us, durable });
        encode(&frame, bytes);
        if let Frame::Consensus(ConsensusBatch { mut messages, .. }) = frame {
            messages.clear();
            *batch = messages;
        }
    }
}

/// Appends a frame. One that is too large is dropped: it could never arrive.
pub(crate) fn encode(frame: &Frame, bytes: &mut BytesMut) {
    if let Err(error) = peer::encode(frame, bytes) {
        tracing::error!(%error, "a frame was too large to be sent");
    }
}

#[cfg(test)]
mod tests;
