//! A client that writes continuously, records its history, and records gaps in service.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::FailoverArguments;
use crate::error::BenchError;
use crate::history::History;
use crate::talk::{Reply, Talk};
use crate::{clock, resp};

/// Shortest gap between acknowledged writes that is recorded, in nanoseconds.
pub(super) const GAP_NS_MIN: u64 = 20_000_000;
/// Delay after an error or a lost connection.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// Number of keys per pipeline in the final verification.
const AUDIT_BATCH: u64 = 256;

/// The interval between two consecutive acknowledged writes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    pub start_ns: u64,
    pub end_ns: u64,
}

pub(super) struct Client<'a> {
    index: usize,
    addresses: &'a [SocketAddr],
    /// Index of the address in use.
    current: usize,
    talk: Option<Talk>,
    timeout: Duration,
    pause_ns: u64,
    history: History,
}

impl<'a> Client<'a> {
    pub(super) fn new(
        index: usize,
        addresses: &'a [SocketAddr],
        arguments: &FailoverArguments,
    ) -> Client<'a> {
        Client {
            index,
            addresses,
            current: index % addresses.len(),
            talk: None,
            timeout: Duration::from_millis(arguments.timeout_ms),
            pause_ns: 1_000_000_000 / u64::from(arguments.rate),
            history: History::default(),
        }
    }

    /// Sends requests until `stop` is set, and counts acknowledged writes in `acknowledged`.
    pub(super) fn run(
        mut self,
        stop: &AtomicBool,
        acknowledged: &AtomicU64,
    ) -> (History, Vec<Gap>) {
        let mut gaps = Vec::new();
        let mut last_ns = clock::now_ns();
        for step in 0_u64.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let start_ns = clock::now_ns();
            let done = match step % 4 {
                0 => self.increment(),
                1 => self.set_register(),
                2 => self.read_register(),
                _ => self.set_once(),
            };
            let end_ns = clock::now_ns();
            // Only writes end a gap. A successful read must not hide one.
            if done && step % 4 != 2 {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                if GAP_NS_MIN < end_ns - last_ns {
                    gaps.push(Gap { start_ns: last_ns, end_ns });
                }
                last_ns = end_ns;
            }
            clock::pause_until(start_ns + self.pause_ns);
        }
        (self.history, gaps)
    }

    fn increment(&mut self) -> bool {
        let key = counter_key(self.index);
        match self.ask(&[b"INCR", key.as_bytes()]) {
            Some(Reply::Number(value)) => {
                self.history.incremented(Some(value));
                true
            }
            _ => {
                self.history.incremented(None);
                false
            }
        }
    }

    fn set_register(&mut self) -> bool {
        let key = register_key(self.index);
        let value = self.history.next_register();
        let reply = self.ask(&[b"SET", key.as_bytes(), value.to_string().as_bytes()]);
        let acknowledged = reply == Some(Reply::Done);
        self.history.register_set(value, acknowledged);
        acknowledged
    }

    fn read_register(&mut self) -> bool {
        let key = register_key(self.index);
        match self.ask(&[b"GET", key.as_bytes()]) {
            Some(Reply::Bulk(text)) => self.history.register_read(parsed(&text)),
            Some(Reply::Missing) => self.history.register_read(0),
            _ => return false,
        }
        true
    }

    fn set_once(&mut self) -> bool {
        let number = self.history.next_once();
        let (key, value) = once(self.index, number);
        let acknowledged =
            self.ask(&[b"SET", key.as_bytes(), value.as_bytes()]) == Some(Reply::Done);
        self.history.once_set(acknowledged);
        acknowledged
    }

    /// Sends a request. Returns `None` if its outcome is unknown. After a connection failure, the
    /// next request goes to the next node.
    fn ask(&mut self, arguments: &[&[u8]]) -> Option<Reply> {
        if self.talk.is_none() {
            self.talk = Talk::open(self.addresses[self.current], self.timeout).ok();
        }
        let reply = self.talk.as_mut().and_then(|talk| talk.ask(arguments).ok());
        match reply {
            Some(Reply::Refused(_)) => {
                clock::pause(RETRY_PAUSE);
                None
            }
            None => {
                self.talk = None;
                self.current = (self.current + 1) % self.addresses.len();
                clock::pause(RETRY_PAUSE);
                None
            }
            reply => reply,
        }
    }
}

fn counter_key(client: usize) -> String {
    format!("ledger:{client}:counter")
}

fn register_key(client: usize) -> String {
    format!("ledger:{client}:register")
}

/// Returns a write-once key and its unique value.
fn once(client: usize, number: u64) -> (String, String) {
    (
        format!("ledger:{client}:once:{number}"),
        format!("the value of client {client}, write {number}"),
    )
}

/// Parses a number. Invalid text becomes `u64::MAX`, which no client writes.
fn parsed(text: &[u8]) -> u64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)
}

/// Reads back everything that a client wrote and checks it against its history.
pub(super) fn audit(
    index: usize,
    history: &mut History,
    address: SocketAddr,
) -> Result<(), BenchError> {
    let failed =
        |error: std::io::Error| BenchError::server(format!("reading back at {address}"), error);
    let mut talk = Talk::open(address, Duration::from_secs(10)).map_err(failed)?;
    match talk.ask(&[b"GET", counter_key(index).as_bytes()]).map_err(failed)? {
        Reply::Bulk(text) => history.counter_read(parsed(&text).try_into().unwrap_or(i64::MAX)),
        _ => history.counter_read(0),
    }
    match talk.ask(&[b"GET", register_key(index).as_bytes()]).map_err(failed)? {
        Reply::Bulk(text) => history.register_read(parsed(&text)),
        _ => history.register_read(0),
    }
    let end = history.next_once();
    for start in (0..end).step_by(AUDIT_BATCH as usize) {
        let numbers = start..end.min(start + AUDIT_BATCH);
        let mut commands = Vec::new();
        for number in numbers.clone() {
            resp::command(&[b"GET", once(index, number).0.as_bytes()], &mut commands);
        }
        talk.send(&commands).map_err(failed)?;
        for number in numbers {
            let holds = match talk.reply().map_err(failed)? {
                Reply::Bulk(value) => Some(value == once(index, number).1.as_bytes()),
                Reply::Missing => None,
                other => return Err(BenchError::server("reading back", format!("{other:?}"))),
            };
            history.once_read(number, holds);
        }
    }
    Ok(())
}
