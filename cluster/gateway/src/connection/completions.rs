//! Updates the metrics and the slow log when pending commands complete.

use bytes::Bytes;
use evenkeel_runtime::clock;
use evenkeel_wire::table::FLAG_BLOCKING;

use crate::clients::Client;
use crate::limits::SLOWLOG_ARGUMENT_SIZE_MAX;
use crate::replies::CommandRecord;
use crate::service::Service;
use crate::shared::Shared;

/// The commands that complete in one poll of a connection.
pub(super) struct Completions<'a, S> {
    shared: &'a Shared<S>,
    client: &'a Client,
    now_us: Option<u64>,
    /// The latest calls, which are not recorded yet.
    calls: Option<Calls>,
}

/// Consecutive calls of a command that have started together, as those of a pipeline do.
struct Calls {
    command: usize,
    keyspace: u8,
    started_us: u64,
    duration_us: u64,
    is_slow: bool,
    count: u64,
}

impl<'a, S: Service> Completions<'a, S> {
    pub(super) fn new(shared: &'a Shared<S>, client: &'a Client) -> Completions<'a, S> {
        Completions { shared, client, now_us: None, calls: None }
    }

    /// `record_calls` must follow the last one.
    #[inline]
    pub(super) fn add(&mut self, record: &CommandRecord, encoded: &[u8]) {
        let shared = self.shared;
        shared.count_if_error(record.command, record.keyspace, encoded);
        shared.metrics.pending_bytes.subtract(record.size as u64);

        let calls = match &mut self.calls {
            Some(calls) if calls.are_like(record) => calls,
            _ => self.begin_calls(record),
        };
        calls.count += 1;
        if calls.is_slow {
            let duration_us = calls.duration_us;
            self.record_slow(record, duration_us);
        }
    }

    #[inline]
    pub(super) fn record_calls(&mut self) {
        if let Some(Calls { command, keyspace, duration_us, count, .. }) = self.calls.take() {
            self.shared.record_calls(command, keyspace, count, count * duration_us);
            self.shared.metrics.commands_pending.subtract(count);
        }
    }

    fn begin_calls(&mut self, record: &CommandRecord) -> &mut Calls {
        self.record_calls();
        let CommandRecord { command, keyspace, started_us, .. } = *record;

        // The time for which a queue is empty is no latency.
        let spec = &self.shared.command_specs[command];
        let is_blocking_pop = spec.has(FLAG_BLOCKING) && spec.has_keys();
        let now_us = *self.now_us.get_or_insert_with(clock::monotonic_us);
        let duration_us = if is_blocking_pop { 0 } else { now_us.saturating_sub(started_us) };

        let is_slow =
            self.shared.is_slow(duration_us) && self.shared.command_names[command] != "wait";
        self.calls.insert(Calls { command, keyspace, started_us, duration_us, is_slow, count: 0 })
    }

    #[cold]
    fn record_slow(&self, record: &CommandRecord, duration_us: u64) {
        let name = Bytes::from(self.shared.command_names[record.command]);
        let argument = &record.argument[..record.argument.len().min(SLOWLOG_ARGUMENT_SIZE_MAX)];
        let mut arguments = vec![name, Bytes::copy_from_slice(argument)];
        arguments.truncate(record.argument_count);
        let omitted_count = record.argument_count.saturating_sub(2);
        self.shared.record_slow(duration_us, arguments, omitted_count, self.client);
    }
}

impl Calls {
    #[inline]
    fn are_like(&self, record: &CommandRecord) -> bool {
        self.command == record.command
            && self.keyspace == record.keyspace
            && self.started_us == record.started_us
    }
}
