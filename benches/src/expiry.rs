//! `expiry`: measures how long after its expiry time a key is removed, while many other keys have a
//! TTL.
//!
//! Every server is measured the same way, from outside. Keys get evenly spaced expiry times and are
//! never read, and `INFO keyspace` is polled for the number left. The n-th removal is matched with
//! the n-th expiry time, so removing keys out of order gains nothing. Every result includes the
//! polling delay of up to a millisecond.

use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;

use crate::clock;
use crate::console::say;
use crate::error::BenchError;
use crate::talk::{Reply, Talk};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::{resp, workload};

const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Number of commands per pipeline.
const BATCH: u64 = 1_000;
/// Margin between the last `SET` and the first expiry.
const MARGIN_US: u64 = 1_000_000;
/// TTL in seconds of the keys that must not expire during the benchmark.
const LONG_TTL_S: &[u8] = b"100000";

/// Arguments of `expiry`.
#[derive(Debug, Args)]
pub struct ExpiryArguments {
    /// Servers to measure. For a cluster, the first node is polled.
    #[arg(value_enum, required = true, num_args = 1..=4)]
    pub(crate) targets: Vec<Kind>,
    /// Number of keys that expire.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) keys: u64,
    /// Interval over which the expiry times are spread, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) spread_ms: u64,
    /// Numbers of additional keys with a long TTL. Each number is measured on a fresh server.
    #[arg(long, value_delimiter = ',', default_values_t = [0, 10_000, 100_000, 1_000_000])]
    pub(crate) others: Vec<u64>,
    /// Value size in bytes.
    #[arg(long, default_value_t = 64)]
    pub(crate) value_size: usize,
    /// Maximum time to wait, in seconds. Keys that remain are recorded with this delay.
    #[arg(long, default_value_t = 30)]
    pub(crate) wait_seconds: u64,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

pub(crate) fn run(arguments: &ExpiryArguments) -> Result<(), BenchError> {
    if arguments.keys == 0 || arguments.spread_ms == 0 || arguments.wait_seconds == 0 {
        return Err(BenchError::Usage(
            "`--keys`, `--spread-ms`, `--wait-seconds` must be at least 1".into(),
        ));
    }
    target::pin_self(&arguments.server)?;
    say(&format!(
        "{:<16} {:>10} {:>10} {:>10} {:>10} {:>12}",
        "", "others", "p50 ms", "p99", "max", "not removed"
    ));
    let mut index = 0;
    for &kind in &arguments.targets {
        for &others in &arguments.others {
            let target = Target::start(kind, index, &arguments.server)?;
            index += 1;
            let lags = expire(&target, others, arguments)?;
            let ms = |quantile| lags.late.value_at_quantile(quantile) as f64 / 1_000.0;
            let mut line = format!("{:<16} {others:>10}", kind.name());
            for quantile in [0.5, 0.99, 1.0] {
                write!(line, " {:>10.1}", ms(quantile)).expect("writing to a String cannot fail");
            }
            say(&format!("{line} {:>12}", lags.not_removed));
        }
    }
    Ok(())
}

/// Removal delays in microseconds, and the number of keys not removed in time.
struct Lags {
    late: Histogram<u64>,
    not_removed: u64,
}

fn expire(target: &Target, others: u64, arguments: &ExpiryArguments) -> Result<Lags, BenchError> {
    let mut server = Server::open(target)?;
    let value = workload::value(arguments.value_size);
    for number in 0..others {
        server.send(&[format!("o{number}").as_bytes(), &value, b"EX", LONG_TTL_S])?;
    }
    server.drain()?;
    // Allow enough time to set all keys before the first one expires.
    let setup_us = arguments.keys * 20;
    let first_us = clock::wall_us() + setup_us + MARGIN_US;
    let spread_us = arguments.spread_ms * 1_000;
    let deadline_us =
        |number: u64| (first_us + number * spread_us / arguments.keys) / 1_000 * 1_000;
    for number in 0..arguments.keys {
        let deadline_ms = (deadline_us(number) / 1_000).to_string();
        server.send(&[format!("x{number}").as_bytes(), &value, b"PXAT", deadline_ms.as_bytes()])?;
    }
    server.drain()?;
    if first_us < clock::wall_us() {
        return Err(BenchError::Usage(format!(
            "setting {} keys took so long that some already expired: reduce `--keys`",
            arguments.keys
        )));
    }
    let late_max = 2 * arguments.wait_seconds * 1_000_000;
    let mut late = Histogram::new_with_bounds(1, late_max, 3).expect("the bounds are valid");
    let end_us = deadline_us(arguments.keys - 1) + arguments.wait_seconds * 1_000_000;
    let mut removed = 0;
    while removed < arguments.keys && clock::wall_us() < end_us {
        let left = server.key_count()?.saturating_sub(others);
        let now_us = clock::wall_us();
        while removed < arguments.keys.saturating_sub(left) {
            late.saturating_record(now_us.saturating_sub(deadline_us(removed)));
            removed += 1;
        }
        clock::pause(POLL_INTERVAL);
    }
    let not_removed = arguments.keys - removed;
    late.saturating_record_n(arguments.wait_seconds * 1_000_000, not_removed);
    Ok(Lags { late, not_removed })
}

/// A connection to the server under test.
struct Server {
    talk: Talk,
    name: String,
    keyspace: u8,
    /// Number of commands whose replies have not been read.
    unread: u64,
    batch: Vec<u8>,
}

impl Server {
    fn open(target: &Target) -> Result<Server, BenchError> {
        let name = target.kind.name();
        let keyspace = target.place.keyspace;
        let failed = |error| BenchError::server(format!("`{name}` cannot be reached"), error);
        let address = target.place.addresses.first();
        let address =
            *address.ok_or_else(|| BenchError::Usage(format!("`{name}` does not support RESP")))?;
        let talk = Talk::open(address, REPLY_TIMEOUT).map_err(failed)?;
        let mut server = Server { talk, name, keyspace, unread: 0, batch: Vec::new() };
        let number = keyspace.to_string();
        resp::command(&[b"SELECT", number.as_bytes()], &mut server.batch);
        server.unread += 1;
        server.drain()?;
        Ok(server)
    }

    /// Queues a `SET` with these arguments, and sends the pipeline when it is full.
    fn send(&mut self, arguments: &[&[u8]]) -> Result<(), BenchError> {
        let words: Vec<&[u8]> =
            std::iter::once(&b"SET"[..]).chain(arguments.iter().copied()).collect();
        resp::command(&words, &mut self.batch);
        self.unread += 1;
        if self.unread == BATCH { self.drain() } else { Ok(()) }
    }

    /// Sends the queued commands and reads all replies.
    fn drain(&mut self) -> Result<(), BenchError> {
        let disconnected =
            |name: &str, error| BenchError::server(format!("`{name}` disconnected"), error);
        self.talk.send(&self.batch).map_err(|error| disconnected(&self.name, error))?;
        self.batch.clear();
        for _ in 0..std::mem::take(&mut self.unread) {
            match self.talk.reply().map_err(|error| disconnected(&self.name, error))? {
                Reply::Refused(reason) => {
                    return Err(BenchError::server(
                        format!("`{}` returned an error", self.name),
                        reason,
                    ));
                }
                Reply::Done | Reply::Number(_) | Reply::Bulk(_) | Reply::Missing => (),
            }
        }
        Ok(())
    }

    /// Returns the number of keys that the server still stores.
    fn key_count(&mut self) -> Result<u64, BenchError> {
        let reply = self.talk.ask(&[b"INFO", b"keyspace"]);
        let protocol_error =
            |reason: String| BenchError::Protocol { server: self.name.clone(), reason };
        match reply.map_err(|error| protocol_error(error.to_string()))? {
            Reply::Bulk(text) => {
                let text = String::from_utf8_lossy(&text).into_owned();
                count_in(&text, self.keyspace).map_err(protocol_error)
            }
            other => Err(protocol_error(format!("unexpected reply to INFO: {other:?}"))),
        }
    }
}

/// Parses the key count from a `dbN:keys=COUNT,…` line. A missing line means zero.
fn count_in(info: &str, keyspace: u8) -> Result<u64, String> {
    let head = format!("db{keyspace}:keys=");
    let Some(rest) = info.lines().find_map(|line| line.strip_prefix(&head)) else { return Ok(0) };
    let digits = rest.split(',').next().unwrap_or_default();
    digits.parse().map_err(|_| format!("`{head}{rest}` has no count"))
}

#[cfg(test)]
mod tests {
    use super::count_in;

    #[test]
    fn keys_are_counted_in_the_selected_keyspace() {
        let info = "# Keyspace\r\ndb0:keys=7,expires=0,avg_ttl=0\r\ndb1:keys=42,expires=1\r\n";
        assert_eq!(count_in(info, 0), Ok(7));
        assert_eq!(count_in(info, 1), Ok(42));
        assert_eq!(count_in(info, 2), Ok(0));
        assert!(count_in("db0:keys=many,expires=0", 0).is_err());
    }
}
