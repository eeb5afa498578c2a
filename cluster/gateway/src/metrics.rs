//! The gateway's counters. They are plain `Cell`s because the gateway runs on one thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::limits::ERROR_KIND_COUNT_MAX;

pub(crate) mod gauges;
pub(crate) mod requests;
pub(crate) mod resp;
pub(crate) mod run;

/// The counter for error codes beyond the first `ERROR_KIND_COUNT_MAX`.
const ERROR_KIND_OTHER: &str = "OTHER";

/// A counter or gauge.
#[derive(Debug, Default)]
pub(crate) struct Counter(Cell<u64>);

impl Counter {
    pub(crate) fn get(&self) -> u64 {
        self.0.get()
    }

    pub(crate) fn add(&self, amount: u64) {
        self.0.set(self.0.get() + amount);
    }

    pub(crate) fn subtract(&self, amount: u64) {
        let value = self.0.get();
        assert!(amount <= value, "a gauge cannot become negative");
        self.0.set(value - amount);
    }

    pub(crate) fn reset(&self) {
        self.0.set(0);
    }
}

/// Statistics for one command.
#[derive(Debug, Default)]
pub(crate) struct CommandCounters {
    /// Number of executions, including those that returned an error.
    pub(crate) calls: Counter,
    /// Total time from start to reply, in microseconds.
    pub(crate) duration_us: Counter,
    /// Number of calls rejected before execution.
    pub(crate) rejected: Counter,
    /// Number of executions that returned an error.
    pub(crate) failed: Counter,
}

/// All metrics of a gateway.
#[derive(Debug, evenkeel_derive::Tables)]
pub(crate) struct Metrics {
    /// Per-command statistics, indexed by command number (see `table`).
    pub(crate) commands: Vec<CommandCounters>,
    pub(crate) commands_processed: Counter,
    pub(crate) connections_open: Counter,
    pub(crate) connections_accepted: Counter,
    /// Connections rejected because of the connection limit.
    pub(crate) connections_rejected: Counter,
    /// Connections closed because the client did not read its replies.
    pub(crate) connections_output_closed: Counter,
    /// Connections closed by the idle timeout.
    pub(crate) connections_idle_closed: Counter,
    /// Requests that were not valid RESP.
    pub(crate) protocol_errors: Counter,
    pub(crate) network_in_bytes: Counter,
    pub(crate) network_out_bytes: Counter,
    /// Current total size of large query buffers and transactions.
    pub(crate) query_bytes: Counter,
    /// Current total size of unsent replies.
    pub(crate) output_bytes: Counter,
    /// Current number of commands in flight.
    pub(crate) commands_pending: Counter,
    /// Current number of connections that are blocked in `WAIT`.
    pub(crate) connections_blocked: Counter,
    /// Current total size of the commands in flight.
    pub(crate) pending_bytes: Counter,
    pub(crate) error_replies: Counter,
    errors: RefCell<BTreeMap<String, u64>>,
    rate: Rate,
}

/// Per-second rates, sampled about once a second.
#[derive(Debug, Default)]
struct Rate {
    sampled_us: Cell<u64>,
    commands: Cell<u64>,
    bytes: Cell<(u64, u64)>,
    commands_per_s: Cell<u64>,
    bytes_per_s: Cell<(u64, u64)>,
}

/// Minimum sampling interval for rates, in microseconds.
const RATE_INTERVAL_US: u64 = 1_000_000;

impl Metrics {
    /// Returns the total size of the commands in flight and the unsent replies, in bytes.
    #[inline]
    pub(crate) fn reply_bytes(&self) -> usize {
        (self.pending_bytes.get() + self.output_bytes.get()) as usize
    }

    /// Creates zeroed metrics for `command_count` commands.
    pub(crate) fn new(command_count: usize) -> Metrics {
        Metrics {
            commands: std::iter::repeat_with(CommandCounters::default)
                .take(command_count)
                .collect(),
            commands_processed: Counter::default(),
            connections_open: Counter::default(),
            connections_accepted: Counter::default(),
            connections_rejected: Counter::default(),
            connections_output_closed: Counter::default(),
            connections_idle_closed: Counter::default(),
            protocol_errors: Counter::default(),
            network_in_bytes: Counter::default(),
            network_out_bytes: Counter::default(),
            query_bytes: Counter::default(),
            output_bytes: Counter::default(),
            commands_pending: Counter::default(),
            connections_blocked: Counter::default(),
            pending_bytes: Counter::default(),
            error_replies: Counter::default(),
            errors: RefCell::new(BTreeMap::new()),
            rate: Rate::default(),
        }
    }

    /// Counts an error reply under its error code, which is its first word, such as `ERR` or
    /// `MOVED`.
    pub(crate) fn count_error(&self, text: &str) {
        self.error_replies.add(1);
        let kind = text.split(' ').next().unwrap_or_default();
        // A script chooses the text of its errors, and `INFO` shows the code in a field's name.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_code = (1..=32).contains(&kind.len()) && kind.bytes().all(is_plain);
        let kind = if is_code { kind } else { ERROR_KIND_OTHER };
        let mut errors = self.errors.borrow_mut();
        if let Some(count) = errors.get_mut(kind) {
            *count += 1;
        } else if errors.len() < ERROR_KIND_COUNT_MAX {
            errors.insert(kind.to_owned(), 1);
        } else {
            *errors.entry(ERROR_KIND_OTHER.to_owned()).or_insert(0) += 1;
        }
    }

    /// Returns the number of error replies per error code, sorted by code.
    pub(crate) fn errors(&self) -> Vec<(String, u64)> {
        self.errors.borrow().iter().map(|(kind, count)| (kind.clone(), *count)).collect()
    }

    /// Recomputes the rates if at least a second has passed since the last sample.
    pub(crate) fn sample(&self, now_us: u64) {
        let elapsed_us = now_us.saturating_sub(self.rate.sampled_us.get());
        if elapsed_us < RATE_INTERVAL_US {
            return;
        }
        let per_s = |now: u64, before: u64| now.saturating_sub(before) * 1_000_000 / elapsed_us;
        let commands = self.commands_processed.get();
        let in_bytes = self.network_in_bytes.get();
        let out_bytes = self.network_out_bytes.get();
        let (in_before, out_before) = self.rate.bytes.get();
        self.rate.commands_per_s.set(per_s(commands, self.rate.commands.get()));
        self.rate.bytes_per_s.set((per_s(in_bytes, in_before), per_s(out_bytes, out_before)));
        self.rate.commands.set(commands);
        self.rate.bytes.set((in_bytes, out_bytes));
        self.rate.sampled_us.set(now_us);
    }

    /// Returns the commands per second in the last sample.
    pub(crate) fn commands_per_s(&self) -> u64 {
        self.rate.commands_per_s.get()
    }

    /// Returns the input and output bytes per second in the last sample.
    pub(crate) fn bytes_per_s(&self) -> (u64, u64) {
        self.rate.bytes_per_s.get()
    }

    /// Resets the counters for `CONFIG RESETSTAT`. Gauges keep their values.
    pub(crate) fn reset(&self) {
        for command in &self.commands {
            command.calls.reset();
            command.duration_us.reset();
            command.rejected.reset();
            command.failed.reset();
        }
        for counter in [
            &self.commands_processed,
            &self.connections_accepted,
            &self.connections_rejected,
            &self.connections_output_closed,
            &self.connections_idle_closed,
            &self.protocol_errors,
            &self.network_in_bytes,
            &self.network_out_bytes,
            &self.error_replies,
        ] {
            counter.reset();
        }
        self.errors.borrow_mut().clear();
        self.rate.commands.set(0);
        self.rate.bytes.set((0, 0));
    }
}

#[cfg(test)]
mod tests;
