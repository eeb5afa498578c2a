//! The tasks that dial the peers, write the queued frames and keep idle connections alive.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_core::consensus::Micros;
use evenkeel_runtime as runtime;
use evenkeel_runtime::Either;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::consensus::Envelope;
use evenkeel_wire::peer::messages::Hello;
use evenkeel_wire::peer::raft::RaftBatch;

use super::addresses::Dial;
use super::relay::Relayed;
use super::watchdog::SharedWriter;
use super::{Link, PROVEN_US, Peers, SILENCE_US_MAX, encode};
use crate::transport::codec;
use crate::transport::security::Channel;
use crate::transport::send_queue::Outgoing;

/// Timeout for a connection attempt.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause before the next connection attempt.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

/// When the peer connects to this node, a connection attempt older than this is restarted. Its SYN
/// may have been lost while the peer was down, and TCP retransmits only after one second.
const DIAL_RESTART_AFTER: Duration = Duration::from_millis(100);

/// A link that has written nothing for this many ticks sends a keepalive. Twice as many ticks equal
/// `SILENCE_US_MAX`.
const IDLE_TICKS_MAX: u64 = 3;

/// Maximum approximate size of a frame of consensus messages, unless one message is larger.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// A larger write buffer is freed instead of reused.
const RETAINED_BYTES_MAX: usize = 2 * BATCH_BYTES;

/// Further pause before an on-demand link dials a silent peer again. Every member may be doing so.
const ON_DEMAND_REDIAL_PAUSE: Duration = Duration::from_millis(500);

/// A link that leaves a relay waits twice for at most this long. Together that is less than a lease.
const SWITCH_PAUSE_MAX: Duration = Duration::from_millis(50);

/// An open connection between two nodes.
pub(in crate::transport) struct Connection {
    pub(in crate::transport) reader: TcpReader,
    pub(in crate::transport) writer: TcpWriter,
    pub(in crate::transport) channel: Channel,
}

/// A direct connection to a link's peer.
struct Dialled {
    address: SocketAddr,
    connection: Connection,
}

impl Connection {
    pub(in crate::transport) fn of((stream, channel): (TcpStream, Channel)) -> Connection {
        let (reader, writer) = stream.into_split();
        Connection { reader, writer, channel }
    }
}

/// Runs the keepalive timer of all links, so that no link sets and cancels a timer for each send.
pub(super) async fn run_keepalive(peers: Rc<Peers>) {
    while !peers.stopped.get() {
        runtime::next_tick(Duration::from_micros(SILENCE_US_MAX / 2 / IDLE_TICKS_MAX)).await;
        let now_us = runtime::clock::monotonic_us();
        peers.test_links_if_isolated(now_us);
        peers.probe_clocks();
        for link in &*peers.links.borrow() {
            if link.is_on_demand() {
                link.tick_on_demand(now_us);
                continue;
            }
            link.idle_ticks.update(|ticks| ticks + 1);
            if IDLE_TICKS_MAX <= link.idle_ticks.get() {
                link.wakeup.notify();
            }
        }
    }
}

/// Connects, writes and reconnects until the node stops.
pub(super) async fn run_link(peers: Rc<Peers>, link: Rc<Link>) {
    while link.is_unused() && !peers.stopped.get() {
        link.wakeup.notified().await;
    }
    while let Some(Dialled { address, connection }) = dial_and_relay(&peers, &link).await {
        let since_us = runtime::clock::monotonic_us();
        if serve(&peers, &link, connection).await.is_ok() {
            continue; // A pause after a change of the settings could cause an election.
        }
        let lasted = since_us + PROVEN_US < runtime::clock::monotonic_us();
        pause_after(&peers, &link, address, if lasted { Dial::Proven } else { Dial::Brief }).await;
    }
}

/// Like `dial`, but sends the link's frames through a relay for as long as that needs.
async fn dial_and_relay(peers: &Peers, link: &Link) -> Option<Dialled> {
    let mut direct = pin!(dial(peers, link));
    loop {
        // Boxed, because few links ever need it.
        let relay = Box::pin(peers.dial_through_relay(link));
        let Relayed { connection, via, round_trip } =
            match runtime::either(direct.as_mut(), relay).await {
                Either::Left(dialled) => return dialled,
                Either::Right(relayed) => relayed,
            };
        tracing::info!(peer = link.name, via, "another member relays the link to a peer");
        link.relay.set_via(Some(via));

        let mut serving = Box::pin(serve(peers, link, connection));
        let ended = runtime::either(direct.as_mut(), serving.as_mut()).await;
        if matches!(ended, Either::Left(Some(_))) {
            // The peer ignores the relay once it has the new connection, so the last frames go first.
            link.is_replaced.set(true);
            link.wakeup.notify();
            let _or_lost = runtime::timeout(SWITCH_PAUSE_MAX, serving).await;
            runtime::sleep(round_trip.min(SWITCH_PAUSE_MAX)).await;
            link.is_replaced.set(false);
            tracing::info!(peer = link.name, "the link to a peer needs no relay any more");
        }
        link.relay.set_via(None);
        link.set_disconnected();
        match ended {
            Either::Left(dialled) => return dialled,
            Either::Right(_) => link.on_failure(),
        }
    }
}

/// Dials the peer until a connection is established. Returns `None` if the node stops first.
async fn dial(peers: &Peers, link: &Link) -> Option<Dialled> {
    while !peers.stopped.get() {
        match peers.security.connect_sibling(&link.name, None) {
            Some(Ok(opened)) if !link.is_fenced.get() => {
                let address = opened.0.peer_addr();
                return Some(Dialled { address, connection: Connection::of(opened) });
            }
            Some(_) => {
                link.on_failure();
                runtime::sleep(REDIAL_PAUSE).await;
                continue;
            }
            None => link.relay.on_dial(),
        }

        let address = link.addresses.borrow().next();
        let Some(address) = address.filter(|_| !link.is_fenced.get()) else {
            runtime::sleep(REDIAL_PAUSE).await;
            continue;
        };

        let stream = TcpStream::connect(address);
        let redial = async {
            runtime::sleep(DIAL_RESTART_AFTER).await;
            link.redial.notified().await;
        };
        let dialled = runtime::either(runtime::timeout(CONNECT_TIMEOUT, stream), redial).await;
        let Either::Left(dialled) = dialled else { continue };
        let dialled = match dialled {
            Ok(Ok(stream)) => {
                link.relay.on_host_reached();
                peers.security.connect(&link.name, stream).await
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(std::io::ErrorKind::TimedOut.into()),
        };

        link.dial_error.set(dialled.as_ref().err().map(|error| (address, error.kind())));
        match dialled {
            Ok(opened) if !link.is_fenced.get() => {
                return Some(Dialled { address, connection: Connection::of(opened) });
            }
            _ => pause_after(peers, link, address, Dial::Failed).await,
        }
    }
    None
}

/// Records how a dial has ended, and waits until the next is due.
async fn pause_after(peers: &Peers, link: &Link, address: SocketAddr, dial: Dial) {
    if !link.relay.is_active() {
        link.on_failure();
    }
    link.addresses.borrow_mut().record_dial(address, dial);
    if !peers.stopped.get() {
        runtime::sleep(REDIAL_PAUSE).await;
    }
    if link.is_on_demand() && !link.is_responsive() {
        let _elapsed = runtime::timeout(ON_DEMAND_REDIAL_PAUSE, link.redial.notified()).await;
    }
}

/// Sends a link's frames on a connection until that ends. Returns `Ok` if it has not failed.
async fn serve(peers: &Peers, link: &Link, connection: Connection) -> std::io::Result<()> {
    let Connection { mut reader, writer, channel } = connection;
    let writer = peers.watchdog.share(writer);
    link.connected.set(true);
    link.connected_at_us.set(runtime::clock::monotonic_us());
    tracing::debug!(peer = link.name, "connected");

    let writing = pin!(write_link(peers, link, &channel, &writer));
    let ended = runtime::either(writing, wait_for_close(link, &mut reader)).await;
    link.set_disconnected();
    tracing::debug!(peer = link.name, ?ended, "disconnected");

    match ended {
        Either::Left(result) => result,
        Either::Right(None) => Err(std::io::ErrorKind::UnexpectedEof.into()),
        Either::Right(Some(error)) => {
            peers.security.record_outbound_error(&link.name, &channel, &error);
            Err(error)
        }
    }
}

/// Completes if the peer closes the connection right away, as a node that is not ready does. A side
/// that only writes would notice this only after losing frames. Returns the error of the read, which
/// is how TLS 1.3 reports a rejected certificate. A link without keepalives watches for a later close too.
pub(super) async fn wait_for_close(link: &Link, reader: &mut TcpReader) -> Option<std::io::Error> {
    let mut bytes = BytesMut::new(); // The peer never writes on this connection.
    let refused = reader.read(&mut bytes);
    match runtime::timeout(Duration::from_micros(SILENCE_US_MAX), refused).await {
        Ok(read) => read.err(),
        Err(_) => {
            // A change of the mode wakes this task.
            poll_fn(|_| if link.is_on_demand() { Poll::Ready(()) } else { Poll::Pending }).await;
            reader.read(&mut bytes).await.err()
        }
    }
}

/// Sends the handshake and then queued frames, until the connection fails or appears half-open.
/// Returns `Ok` if the node stops, or if the link or its security settings need another connection.
async fn write_link(
    peers: &Peers,
    link: &Link,
    channel: &Channel,
    writer: &SharedWriter,
) -> std::io::Result<()> {
    let mut bytes = BytesMut::new();
    let bootstrap_tokens = peers.bootstrap_tokens.borrow().clone();
    encode(&Frame::Hello(Hello { bootstrap_tokens, ..peers.hello(&link.name) }), &mut bytes);

    if !link.is_on_demand() {
        encode(&peers.map_reply(), &mut bytes);
        link.clock_probe.borrow_mut().on_connected();
    }
    fill_probes(peers, link, &mut bytes);

    let since = link.connected_at_us.get();
    let mut unencoded = VecDeque::new();
    let mut has_traffic = true; // Whether `bytes` holds more than `fill_probes` adds.

    loop {
        while !bytes.is_empty() {
            link.on_written();
            writer.write(&mut bytes, &link.busy_us).await?;
            if has_traffic {
                link.idle_ticks.set(0);
            }
            if RETAINED_BYTES_MAX < bytes.capacity() {
                bytes = BytesMut::new();
            }
            link.check_connected()?;
            if unencoded.is_empty()
                && (link.is_replaced.get() || peers.security.is_outdated(channel))
            {
                return Ok(());
            }
            fill(peers, link, &mut unencoded, &mut bytes);
            has_traffic = !bytes.is_empty();
            fill_probes(peers, link, &mut bytes);
        }

        if peers.stopped.get() {
            return Ok(());
        }
        let silent_since = Micros(since.max(link.silent_since_us()));
        if peers.watchdog.has_elapsed(silent_since, Micros(SILENCE_US_MAX)) {
            return Err(std::io::ErrorKind::TimedOut.into());
        }

        link.wakeup.notified().await;
        link.check_connected()?;
        if link.is_replaced.get() || link.is_on_demand() && peers.security.is_outdated(channel) {
            return Ok(());
        }

        fill(peers, link, &mut unencoded, &mut bytes);
        if IDLE_TICKS_MAX <= link.idle_ticks.get() && bytes.is_empty() {
            // Keepalive: a node with nothing to send, such as one without replicas, must still
            // appear alive.
            encode(&Frame::Hello(peers.hello(&link.name)), &mut bytes);
        }
        has_traffic = !bytes.is_empty();
        fill_probes(peers, link, &mut bytes);
    }
}

/// Encodes one frame of consensus messages, and after the last of those that were queued together, one batch of the
/// other frames. The messages in `unencoded` share their entries with the core, so they take little memory.
fn fill(peers: &Peers, link: &Link, unencoded: &mut VecDeque<Outgoing>, bytes: &mut BytesMut) {
    let mut send_queue = link.send_queue.borrow_mut();
    if send_queue.is_empty() && unencoded.is_empty() {
        return;
    }

    *unencoded = match unencoded.is_empty() {
        true => encode_messages(peers, link, send_queue.take_messages(), bytes),
        false => encode_messages(peers, link, std::mem::take(unencoded).into_iter(), bytes),
    };
    if !unencoded.is_empty() {
        return;
    }

    if 0 < send_queue.reply_bytes() {
        link.space_freed.notify_one();
    }
    send_queue.take_batch(bytes);
}

/// Encodes the messages that fit in one frame, and returns the others.
fn encode_messages(
    peers: &Peers,
    link: &Link,
    mut messages: impl Iterator<Item = Outgoing>,
    bytes: &mut BytesMut,
) -> VecDeque<Outgoing> {
    let mut frame = peers.envelopes.take();
    let mut batch_bytes = 0;
    let mut rest = VecDeque::new();
    while let Some(outgoing) = messages.next() {
        if batch_bytes != 0 && BATCH_BYTES < batch_bytes + outgoing.size {
            rest = std::iter::once(outgoing).chain(messages).collect();
            break;
        }

        let Outgoing { group, to, message, terms, size } = outgoing;
        batch_bytes += size;
        frame.terms.extend(codec::terms_to_wire(frame.batch.messages.len(), terms));
        frame.batch.messages.push(Envelope {
            shard: group,
            from: peers.me.replica.0,
            to: to.0,
            message: Some(codec::to_wire(message)),
        });
    }

    close_batch(peers, link, &mut frame, bytes);
    peers.envelopes.set(frame);
    rest
}

fn fill_probes(peers: &Peers, link: &Link, bytes: &mut BytesMut) {
    link.clock_probe.borrow_mut().encode_due(peers.map_epoch.get(), bytes);
    if let Some(receives_nothing) = link.take_due_hello() {
        encode(&Frame::Hello(Hello { receives_nothing, ..peers.hello(&link.name) }), bytes);
    }
    let mut frames = link.membership_frames.borrow_mut();
    bytes.extend_from_slice(&frames);
    frames.clear();
}

pub(super) fn close_batch(peers: &Peers, link: &Link, frame: &mut RaftBatch, bytes: &mut BytesMut) {
    if !frame.batch.messages.is_empty() {
        frame.batch.map_epoch = peers.map_epoch.get();
        (frame.batch.sent_us, frame.batch.durable) = (link.clock_report(), peers.durable.get());
        if let Err(error) = frame.encode_frame(bytes) {
            tracing::error!(%error, "dropped consensus messages that exceed the maximum frame size");
        }
        frame.batch.messages.clear();
        frame.terms.clear();
    }
}
