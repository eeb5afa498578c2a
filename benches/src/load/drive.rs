//! The event loop of one generator thread. It drives its connections until the window ends or the
//! source is exhausted.

use std::time::Duration;

use mio::{Events, Interest, Poll, Token};

use super::connection::Connection;
use super::{Place, Share, Source};
use crate::clock;
use crate::error::BenchError;
use crate::report::Tally;

/// Maximum requests in flight per connection at a fixed rate. Later requests are delayed, but their
/// latency still counts from their due time.
const IN_FLIGHT_MAX: usize = 1024;
/// How long to wait for outstanding replies at the end.
const DRAIN_NS: u64 = 2_000_000_000;
/// Poll timeout in a closed loop.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The schedule of a fixed-rate load.
struct Schedule {
    next_ns: f64,
    interval_ns: f64,
    /// The connection that gets the next request.
    connection: usize,
    /// Whether the source had no request for any connection at the last attempt.
    exhausted: bool,
}

/// Sends the requests of `source` and records the results that fall within the window.
pub(crate) fn drive(
    place: &Place,
    share: &Share,
    source: &mut impl Source,
    tally: &mut Tally,
) -> Result<(), BenchError> {
    let failed = |error| BenchError::server("cannot wait for sockets", error);
    let mut poll = Poll::new().map_err(failed)?;
    let mut events = Events::with_capacity(1024);
    let mut connections = open(place, share.connections, &poll)?;
    let mut schedule = share.interval_ns.map(|interval_ns| Schedule {
        next_ns: clock::now_ns() as f64,
        interval_ns,
        connection: 0,
        exhausted: false,
    });
    for (index, connection) in connections.iter_mut().enumerate() {
        top_up(connection, index, share, source, clock::now_ns())?;
    }
    loop {
        let now = clock::now_ns();
        let is_sending = now < share.window.end_ns;
        if let (Some(schedule), true) = (&mut schedule, is_sending) {
            send_due(schedule, &mut connections, source, now)?;
        }
        let in_flight = connections.iter().any(|connection| 0 < connection.in_flight());
        let drain_expired = share.window.end_ns.saturating_add(DRAIN_NS) <= now;
        // A closed loop has already sent every available request at this point.
        let exhausted = schedule.as_ref().is_none_or(|schedule| schedule.exhausted);
        if drain_expired || (!in_flight && (exhausted || !is_sending)) {
            break;
        }
        // Poll timeouts have millisecond resolution, so a fixed-rate load busy-polls to keep its
        // schedule.
        let timeout = if schedule.is_some() { Duration::ZERO } else { POLL_TIMEOUT };
        match poll.poll(&mut events, Some(timeout)) {
            Err(error) if error.kind() != std::io::ErrorKind::Interrupted => {
                return Err(failed(error));
            }
            _ => (),
        }
        for event in &events {
            let Token(index) = event.token();
            let connection = &mut connections[index];
            if event.is_readable() || event.is_read_closed() {
                receive(connection, index, share, source, tally)?;
            }
            if schedule.is_none() {
                top_up(connection, index, share, source, clock::now_ns())?;
            }
            connection.send()?;
        }
    }
    let now = clock::now_ns();
    for since_ns in connections.iter().flat_map(Connection::unanswered) {
        tally.unanswered(now.saturating_sub(since_ns));
    }
    Ok(())
}

fn open(place: &Place, count: usize, poll: &Poll) -> Result<Vec<Connection>, BenchError> {
    let mut connections = Vec::with_capacity(count);
    for (index, &address) in place.addresses.iter().cycle().take(count).enumerate() {
        let mut connection = Connection::open(address, place)?;
        poll.registry()
            .register(
                &mut connection.socket.stream,
                Token(index),
                Interest::READABLE | Interest::WRITABLE,
            )
            .map_err(|error| BenchError::server("cannot wait for a socket", error))?;
        connections.push(connection);
    }
    Ok(connections)
}

/// In a closed loop, fills the connection's pipeline if it is ready for more requests.
fn top_up(
    connection: &mut Connection,
    index: usize,
    share: &Share,
    source: &mut impl Source,
    now: u64,
) -> Result<(), BenchError> {
    let may_send = share.smooth || connection.in_flight() == 0;
    if share.interval_ns.is_some() || !may_send || share.window.end_ns <= now {
        return Ok(());
    }
    while connection.in_flight() < share.pipeline {
        let Some(operation) = source.next(index) else { break };
        connection.enqueue(operation, now, source);
    }
    connection.send()
}

/// Sends all requests that are due.
fn send_due(
    schedule: &mut Schedule,
    connections: &mut [Connection],
    source: &mut impl Source,
    now: u64,
) -> Result<(), BenchError> {
    let first = schedule.connection;
    let mut attempts = 0;
    let mut empty = 0;
    while schedule.next_ns <= now as f64 && empty < connections.len() {
        let connection = &mut connections[schedule.connection];
        if IN_FLIGHT_MAX <= connection.in_flight() {
            break;
        }
        match source.next(schedule.connection) {
            None => empty += 1,
            Some(operation) => {
                connection.enqueue(operation, schedule.next_ns as u64, source);
                schedule.next_ns += schedule.interval_ns;
                empty = 0;
            }
        }
        schedule.connection = (schedule.connection + 1) % connections.len();
        attempts += 1;
    }
    schedule.exhausted = empty == connections.len();
    for offset in 0..connections.len().min(attempts) {
        connections[(first + offset) % connections.len()].send()?;
    }
    Ok(())
}

fn receive(
    connection: &mut Connection,
    index: usize,
    share: &Share,
    source: &mut impl Source,
    tally: &mut Tally,
) -> Result<(), BenchError> {
    let mut now = None;
    connection.receive(|completion| {
        // Read the clock once for all replies in this batch.
        let now = *now.get_or_insert_with(clock::now_ns);
        source.answered(index, completion.operation, completion.outcome);
        // At a fixed rate, a request is attributed to its due time, however late the reply is.
        let moment = if share.interval_ns.is_some() { completion.since_ns } else { now };
        if (share.window.begin_ns..share.window.end_ns).contains(&moment) {
            tally.landed(
                &completion.operation,
                completion.outcome,
                now - completion.since_ns,
                moment,
            );
        }
        if let Some(refusal) = completion.refusal {
            tally.refusal.get_or_insert(refusal);
        }
    })
}
