//! Dispatches one command: parses it, then queues it in a transaction, passes it to the service or
//! handles it in the gateway.

use bytes::BytesMut;
use evenkeel_node::command::{Invocation, REPLY_SIZE_MAX, STRING_SIZE_MAX, UnreadString};
use evenkeel_runtime::clock;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, ClientCommand, Command, CommandError, ReplyMode};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::{Reply, write_error};
use smallvec::SmallVec;

use super::Connection;
use crate::commands::data::DataOutcome;
use crate::commands::registry::{InMulti, Parsed, Row};
use crate::commands::{
    CommandContext, Outcome, access, data, redis_port, scripts, traffic, transaction,
};
use crate::limits::{ARGUMENT_OVERHEAD, Limits, WATCH_OVERHEAD};
use crate::redaction::shown_arguments;
use crate::replies::{CommandRecord, Source, encode};
use crate::service::{ReplyWriter, Service};
use crate::session::{Mute, Order, Session};
use crate::slowlog;
use crate::stopwatch::Stopwatch;

/// The data needed to reply to a command and to record its statistics.
#[derive(Clone, Copy)]
struct Request<'a> {
    /// The command's number; see `Row::number`.
    number: usize,
    /// The keyspace that is selected when the command starts.
    keyspace: u8,
    arguments: &'a Arguments<'a>,
    /// Size of the encoded request, in bytes.
    size: usize,
    started_us: u64,
    /// The client has disabled the reply with `CLIENT REPLY`.
    suppressed: bool,
}

impl<S: Service> Connection<S> {
    /// Starts a command. Returns false and does nothing if the command must wait until all earlier
    /// commands have completed, or for `Session::missing_scripts`.
    #[inline]
    pub(super) fn start(
        &self,
        session: &mut Session,
        stopwatch: &mut Stopwatch,
        arguments: &Arguments<'_>,
        size: usize,
        limits: &Limits,
    ) -> bool {
        let row = self.registry.find(arguments);
        if !self.may_start(session, row, arguments) {
            return false;
        }

        let names = &self.shared.command_names;
        let number = row.number;
        self.shared.metrics.commands_processed.add(1);
        self.client.command_count.set(self.client.command_count.get() + 1);
        self.client.last_command.set(names[number]);
        let suppressed = session.mute != Mute::Off;
        if session.mute == Mute::Next {
            session.mute = Mute::Off;
        }

        let keyspace = session.keyspace;
        let started_us = stopwatch.since_us();
        let request = Request { number, keyspace, arguments, size, started_us, suppressed };
        let parsed = row.parse(arguments);
        if !self.client.inbox.is_empty() {
            self.write_pushes(|_| true);
        }

        let mut refusal = self.refusal(session, (row, &parsed), &request);
        if session.takes_pushes && refusal.is_none() {
            refusal = self.prepare_for_pushes(session, &row.spec, arguments).err();
        }
        if let Some(text) = refusal {
            self.deny(session, &request, &text);
            return true;
        }

        traffic::observe(&self.shared, &self.client, keyspace, (row, &parsed), arguments);
        match &parsed {
            Parsed::Data(command)
                if let Some(other) = command.database()
                    && Some(other)
                        != self.shared.database_number(&self.client, keyspace).map(i64::from)
                    && (other != 0
                        || self.shared.cluster_database(&self.client, keyspace).is_none()) =>
            {
                let error = CommandError::Other("ERR COPY to another database is not supported");
                self.run_timed(stopwatch, request, |request| {
                    self.run_or_queue(session, (row, &Parsed::Invalid(error)), request, limits)
                });
            }
            Parsed::Data(command)
                if STRING_SIZE_MAX < size
                    && session.transaction.is_none()
                    && let Some(outcome) = self.start_large_set(session, command) =>
            {
                self.run_timed(stopwatch, request, |request| self.reply(session, outcome, request));
            }
            Parsed::Data(command) if session.transaction.is_none() => {
                // With a slow log threshold of 0, fast commands must be timed individually too.
                if !command.is_timed_in_batches() || self.shared.is_slow(0) {
                    self.run_timed(stopwatch, request, |request| {
                        self.execute(session, command, request)
                    });
                } else if self.execute(session, command, &request) && !stopwatch.tick(number) {
                    self.end_batch(stopwatch, keyspace, clock::monotonic_us());
                    stopwatch.tick(number);
                }
            }
            parsed => self.run_timed(stopwatch, request, |request| {
                self.run_or_queue(session, (row, parsed), request, limits)
            }),
        }
        true
    }

    #[inline]
    fn may_start(&self, session: &mut Session, row: &Row<S>, arguments: &Arguments<'_>) -> bool {
        let order = match session.transaction.as_ref().map_or(row.order, |it| it.order) {
            Order::Script if !self.may_pipeline_scripts(session) => Order::Alone,
            order => order,
        };
        let is_data = row.is_data() && session.transaction.is_none();
        let must_drain = match order {
            Order::Free => session.may_have_script && !is_data,
            Order::Script => session.may_have_other,
            Order::AfterEarlier | Order::Alone => true,
        };
        if must_drain || transaction::must_wait(session) || session.is_barrier_pending {
            if self.replies.borrow().pending_count() > 0 {
                return false;
            }
            session.is_barrier_pending = order == Order::Alone;
            (session.may_have_script, session.may_have_other) = (false, false);
        }
        match order {
            Order::Free if is_data => (),
            Order::Script => session.may_have_script = true,
            _ => session.may_have_other = true,
        }
        // A command waits for its scripts only once.
        if row.order == Order::Free || session.missing_scripts.take().is_some() {
            return true;
        }
        session.missing_scripts =
            scripts::missing(&self.shared, &self.client, &row.spec, arguments);
        session.missing_scripts.is_none()
    }

    /// Client tracking follows one script of a connection at a time.
    fn may_pipeline_scripts(&self, session: &Session) -> bool {
        session.transaction.is_none()
            && self.client.tracking.get().is_none()
            && self.shared.service.node().is_some_and(|node| node.orders_scripts(session.keyspace))
    }

    /// Records the batch of fast commands. They share one keyspace, because `SELECT` ends a batch.
    #[inline]
    pub(super) fn end_batch(&self, stopwatch: &mut Stopwatch, keyspace: u8, now_us: u64) {
        stopwatch.stop(now_us, |command, count, total_us| {
            self.shared.record_calls(command, keyspace, count, total_us);
        });
    }

    /// Returns the error reply if the client may not run a command.
    #[inline]
    fn refusal(
        &self,
        session: &Session,
        (row, parsed): (&Row<S>, &Parsed<'_, S>),
        request: &Request<'_>,
    ) -> Option<String> {
        let shared = &self.shared;
        let client = &self.client;
        let is_data = matches!(parsed, Parsed::Data(_));
        // This comes first, because no grant can be checked against a missing keyspace.
        if let Some(missing) = session.missing_keyspace()
            && !shared.security.must_log_in(&client.identity)
            && let Some(text) = missing.refusal(is_data, parsed.as_typed(), &row.spec)
        {
            return Some(text);
        }
        // Admin commands are checked in any case, for the audit log.
        if !shared.security.checks_requests() && is_data && row.spec.has_keys() {
            return None;
        }
        if client.is_on_redis_port()
            && !shared.security.must_log_in(&client.identity)
            && let Some(text) = redis_port::refusal(shared, &row.spec)
        {
            return Some(text);
        }
        let checked =
            access::check(shared, client, session.keyspace, (row, parsed), request.arguments);
        checked.err().map(|denial| access::error_text(&denial))
    }

    /// Replies to a command that the client may not run.
    #[cold]
    fn deny(&self, session: &mut Session, request: &Request<'_>, text: &str) {
        match self.shared.command_names[request.number] {
            "watch" => session.watches.was_rejected = true,
            // As after any other `EXEC`, the following commands are not queued.
            "exec" | "discard" => (session.transaction, session.watches) = Default::default(),
            _ => (),
        }
        session.record_rejection();
        self.publish(session);
        self.reject(request, text);
    }

    fn reject(&self, request: &Request<'_>, text: &str) {
        self.shared.record_rejection(request.number, request.keyspace, text);
        if !request.suppressed {
            self.replies.borrow_mut().write(|output| write_error(text, output));
        }
    }

    /// Runs a potentially slow command and times it individually. `run` returns true if the command
    /// has completed.
    fn run_timed(
        &self,
        stopwatch: &mut Stopwatch,
        mut request: Request<'_>,
        run: impl FnOnce(&Request<'_>) -> bool,
    ) {
        let begin_us = clock::monotonic_us();
        self.end_batch(stopwatch, request.keyspace, begin_us);
        request.started_us = begin_us;
        let completed = run(&request);
        let end_us = clock::monotonic_us();
        if completed {
            let duration_us = end_us.saturating_sub(begin_us);
            self.shared.record_calls(request.number, request.keyspace, 1, duration_us);
            if self.shared.is_slow(duration_us) {
                let name = self.shared.command_names[request.number];
                let is_stub = self.registry.find(request.arguments).is_stub();
                let arguments = slowlog::shorten(shown_arguments(name, is_stub, request.arguments));
                self.shared.record_slow(duration_us, arguments, 0, &self.client);
            }
        }
        stopwatch.start(end_us);
        stopwatch.interrupt();
    }

    /// Runs a data command outside a transaction. This is the hot path. Returns true if the command
    /// has completed.
    #[inline]
    fn execute(
        &self,
        session: &mut Session,
        command: &Invocation<'_>,
        request: &Request<'_>,
    ) -> bool {
        let service = &self.shared.service;
        let is_done = self.replies.borrow_mut().write(|output| {
            let size_before = output.len();
            let writer = ReplyWriter { output, protocol: session.protocol };
            let is_done =
                service.start_command_into(request.keyspace, command, &session.order, writer);
            self.finish_reply(request, size_before, output);
            is_done
        });
        is_done
            || match data::start_in_slice(&mut self.command_context(session, request), command) {
                DataOutcome::Sliced { ticket, reply_size } => {
                    self.defer_reply(session, Source::Ticket(ticket), reply_size, request)
                }
                DataOutcome::Other(Outcome::Reply(Reply::Error(text)))
                    if command.as_get().is_some()
                        && let Some(found) = UnreadString::decode(&text) =>
                {
                    session.is_barrier_pending = true;
                    self.defer_reply(session, Source::Unread(found), 0, request)
                }
                DataOutcome::Other(outcome) => self.reply(session, outcome, request),
            }
    }

    /// Counts the reply just written if it is an error, and removes it if replies are suppressed.
    #[inline]
    fn finish_reply(&self, request: &Request<'_>, size_before: usize, output: &mut BytesMut) {
        self.shared.count_if_error(request.number, request.keyspace, &output[size_before..]);
        if request.suppressed {
            output.truncate(size_before);
        }
    }

    /// Queues a pending reply with the estimated size `reply_size`. Always returns false, because
    /// the command has not completed.
    #[inline]
    fn defer_reply(
        &self,
        session: &Session,
        source: Source,
        reply_size: usize,
        request: &Request<'_>,
    ) -> bool {
        let argument = request.arguments.get(1).unwrap_or_default();
        let size = request.size + reply_size.min(REPLY_SIZE_MAX);
        let record = CommandRecord {
            command: request.number,
            keyspace: request.keyspace,
            started_us: request.started_us,
            size,
            argument_count: request.arguments.count(),
            argument: SmallVec::from(&argument[..argument.len().min(KEY_SIZE_MAX)]),
            position: self.client.command_count.get(),
        };
        let mut replies = self.replies.borrow_mut();
        replies.push_pending(source, session.protocol, request.suppressed, record);
        self.client.pending_count.set(replies.pending_count());
        self.shared.metrics.commands_pending.add(1);
        self.shared.metrics.pending_bytes.add(size as u64);
        false
    }

    /// Runs, queues or rejects any other request. Returns true if it was executed and has completed.
    fn run_or_queue(
        &self,
        session: &mut Session,
        (row, parsed): (&Row<S>, &Parsed<'_, S>),
        request: &Request<'_>,
        limits: &Limits,
    ) -> bool {
        // Only `EXEC` is pending inside a transaction. It holds the queued commands until it completes.
        let queued_size = session.transaction.as_ref().map_or(0, |transaction| transaction.size);

        let is_invalid = matches!(parsed, Parsed::Invalid(_));
        let is_queued =
            session.transaction.is_some() && !matches!(row.in_multi, InMulti::RunsAtOnce);
        let outcome = match is_queued && !is_invalid {
            true => self.queue(session, (row, parsed), request, limits),
            false => parsed.run(&mut self.command_context(session, request)),
        };

        if is_invalid {
            // `WATCH` without a key is harmless, as in Redis.
            session.watches.was_rejected |=
                row.spec.name == "watch" && 1 < request.arguments.count();
            session.record_rejection();
        }
        self.publish(session);

        // A rejected command does not count as a failed call. `SELECT` of an absent number does,
        // because it is well formed.
        if let (Outcome::Reply(Reply::Error(text)), Parsed::Raw(_) | Parsed::Invalid(_)) =
            (&outcome, parsed)
            && ErrorKind::of(text) != ErrorKind::Moved
            && (is_invalid || command::parse(request.arguments).is_err())
        {
            self.reject(request, text);
            return false;
        }

        // A command that re-enables replies gets a reply itself.
        let enables_replies = matches!(
            parsed.as_typed(),
            Some(Command::Client(ClientCommand::Reply(ReplyMode::On)) | Command::Reset)
        );
        let size = request.size + queued_size;
        let suppressed = request.suppressed && !enables_replies;
        self.reply(session, outcome, &Request { size, suppressed, ..*request })
    }

    /// Writes or defers a reply, in the protocol that the session has now. Returns true if the
    /// command has completed.
    #[inline]
    fn reply(&self, session: &Session, outcome: Outcome, request: &Request<'_>) -> bool {
        match outcome {
            Outcome::Reply(reply) => self.replies.borrow_mut().write(|output| {
                let size_before = output.len();
                encode(&reply, session.protocol, self.shared.reply_size_max(), output);
                self.finish_reply(request, size_before, output);
            }),
            Outcome::Encoded(encoded) if !request.suppressed => {
                self.replies.borrow_mut().write(|output| output.extend_from_slice(&encoded));
            }
            Outcome::Pending { reply, reply_size } => {
                return self.defer_reply(session, Source::Future(reply), reply_size, request);
            }
            Outcome::Hold(until) => {
                self.defer_reply(
                    session,
                    Source::Future(until),
                    0,
                    &Request { suppressed: true, ..*request },
                );
                self.write_pushes(|_| true);
                return false;
            }
            Outcome::Encoded(_) | Outcome::Nothing => (),
        }
        true
    }

    /// Queues a command for `EXEC`; see `transaction::queue`.
    fn queue(
        &self,
        session: &mut Session,
        (row, command): (&Row<S>, &Parsed<'_, S>),
        request: &Request<'_>,
        limits: &Limits,
    ) -> Outcome {
        let ctx = &mut self.command_context(session, request);
        let outcome = transaction::queue(ctx, (row, command), request.size, limits);
        if session.transaction.as_ref().is_some_and(|transaction| !transaction.aborted) {
            let overhead = (request.arguments.count() + 1) * ARGUMENT_OVERHEAD;
            self.queued_overhead.set(self.queued_overhead.get() + overhead);
        }
        outcome
    }

    fn command_context<'a>(
        &'a self,
        session: &'a mut Session,
        request: &Request<'a>,
    ) -> CommandContext<'a, S> {
        CommandContext {
            shared: &self.shared,
            registry: &self.registry,
            client: &self.client,
            session,
            arguments: request.arguments,
            exec: None,
        }
    }

    /// Publishes the session's state to `CLIENT LIST`, the buffer totals and the service.
    fn publish(&self, session: &mut Session) {
        session.takes_pushes = self.client.takes_pushes();
        let queued_size = session.transaction.as_ref().map_or(0, |transaction| transaction.size);
        if queued_size == 0 {
            self.queued_overhead.set(0);
        }
        let watched_size = session.watches.size + session.watches.count * WATCH_OVERHEAD;
        let size = queued_size + self.queued_overhead.get() + watched_size;
        self.counted_queued.update(size, &self.shared.metrics.query_bytes);
        self.client.keyspace.set(session.listed_keyspace());
        self.client.watched_count.set(session.watches.count);
        let queued = session.transaction.as_ref().map(|transaction| transaction.commands.len());
        self.client.queued_count.set(queued);
        // Disable replica reads while keys are watched or tracked, because those reads must be current.
        let watches = session.watches.count != 0 || self.client.tracking.get().is_some();
        session.order.set_reads_replicas(self.client.read_only.get() && !watches);
    }

    /// Queues the error reply with which the connection closes.
    pub(super) fn close_with_error(&self, text: &str) {
        self.shared.metrics.count_error(text);
        self.has_fatal_error.set(true);
        self.replies.borrow_mut().write(|output| write_error(text, output));
    }
}
