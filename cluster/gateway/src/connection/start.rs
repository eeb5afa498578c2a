//! Dispatches one command: parses it, then queues it in a transaction, passes it to the service or
//! handles it in the gateway.

use bytes::{Bytes, BytesMut};
use evenkeel_node::api::{Execution, PendingReply};
use evenkeel_node::command::REPLY_SIZE_MAX;
use evenkeel_runtime::clock;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, ClientCommand, Command, CommandError, ReplyMode};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::{Reply, write_error};
use evenkeel_wire::table::FLAG_NO_MULTI;

use super::Connection;
use crate::commands::{self, CommandContext, Outcome, redis_port, scripts, transaction};
use crate::limits::{ARGUMENT_OVERHEAD, Limits, SLOWLOG_ARGUMENT_SIZE_MAX, WATCH_OVERHEAD};
use crate::registry::{Local, Order, Parsed, Row};
use crate::replies::{CommandRecord, encode};
use crate::security;
use crate::service::{ReplyWriter, Service};
use crate::session::{Mute, Session};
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
        let row = self.shared.registry.find(arguments);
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
        let (keyspace, started_us) = (session.keyspace, stopwatch.since_us());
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
        match &parsed {
            Parsed::Table(Command::Copy { keyspace: Some(other), .. })
                if Some(*other)
                    != self.shared.database_number(&self.client, keyspace).map(i64::from) =>
            {
                let error = CommandError::Other("ERR COPY to another database is not supported");
                self.run_timed(stopwatch, request, |request| {
                    self.execute_local(session, (row, &Parsed::Invalid(error)), request, limits)
                });
            }
            Parsed::Table(command)
                if self.is_for_service(command) && session.transaction.is_none() =>
            {
                session.is_barrier_pending = matches!(command, Command::FlushAll);
                // With a slow log threshold of 0, fast commands must be timed individually too.
                if !is_fast(command) || self.shared.is_slow(0) {
                    self.run_timed(stopwatch, request, |request| {
                        self.execute(session, command, request)
                    });
                } else if self.execute(session, command, &request) && !stopwatch.tick(number) {
                    self.end_batch(stopwatch, keyspace, clock::monotonic_us());
                    stopwatch.tick(number);
                }
            }
            parsed => self.run_timed(stopwatch, request, |request| {
                self.execute_local(session, (row, parsed), request, limits)
            }),
        }
        true
    }

    #[inline]
    fn is_for_service(&self, command: &Command<'_>) -> bool {
        commands::is_data(command)
            && !(matches!(command, Command::FlushAll) && self.client.is_on_redis_port())
    }

    #[inline]
    fn may_start(&self, session: &mut Session, row: &Row<S>, arguments: &Arguments<'_>) -> bool {
        let order = session.transaction.as_ref().map_or(row.order, |it| it.order);
        if order != Order::Free || transaction::must_wait(session) || session.is_barrier_pending {
            if self.replies.borrow().pending_count() > 0 {
                return false;
            }
            session.is_barrier_pending = order == Order::Alone;
        }
        // A command waits for its scripts only once.
        if row.order == Order::Free || session.missing_scripts.take().is_some() {
            return true;
        }
        session.missing_scripts =
            scripts::missing(&self.shared, &self.client, &row.spec, arguments);
        session.missing_scripts.is_none()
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
        let (shared, client, command) = (&self.shared, &self.client, parsed.as_table());
        // This comes first, because no grant can be checked against a missing keyspace.
        if let Some(missing) = session.missing_keyspace()
            && !shared.security.must_log_in(client)
            && let Some(text) =
                missing.refusal(command, &row.spec, shared.service.cluster_version())
        {
            return Some(text);
        }
        // Admin commands are checked in any case, for the audit log.
        if !shared.security.checks_requests() && command.is_some_and(is_fast) {
            return None;
        }
        if client.is_on_redis_port()
            && !shared.security.must_log_in(client)
            && let Some(text) = redis_port::refusal(shared, &row.spec)
        {
            return Some(text);
        }
        let checked = security::resp::check(
            shared,
            client,
            session.keyspace,
            (row, parsed),
            request.arguments,
        );
        checked.err().map(|denial| security::resp::error_text(&denial))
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
                let count = if matches!(name, "auth" | "hello") { 1 } else { usize::MAX };
                let arguments = slowlog::shorten(request.arguments.iter().take(count));
                self.shared.record_slow(duration_us, arguments, 0, &self.client);
            }
        }
        stopwatch.start(end_us);
        stopwatch.interrupt();
    }

    /// Passes a data command to the service. This is the hot path. Returns true if the command
    /// completed immediately.
    #[inline]
    fn execute(&self, session: &Session, command: &Command<'_>, request: &Request<'_>) -> bool {
        let (service, keyspace) = (&self.shared.service, session.keyspace);
        let (protocol, order) = (session.protocol, &session.order);
        let size_max = self.shared.reply_size_max();
        let mut replies = self.replies.borrow_mut();
        let pending = replies.write(|output| {
            let size_before = output.len();
            let writer = ReplyWriter { output, protocol };
            if !service.execute_into(keyspace, request.arguments, command, order, writer) {
                let mut execution = service.execute(keyspace, request.arguments, command, order);
                if matches!(command, Command::Scan { .. } | Command::Keys { .. }) {
                    execution = security::resp::filter_keys(
                        &self.shared,
                        &self.client,
                        keyspace,
                        execution,
                    );
                }
                match execution {
                    Execution::Done(reply) => encode(&reply, protocol, size_max, output),
                    Execution::Pending(pending) => return Some(pending),
                }
            }
            self.finish_reply(request, size_before, output);
            None
        });
        drop(replies);
        match pending {
            None => true,
            Some(pending) => {
                self.defer_reply(session, pending, service.reply_size(keyspace, command), request)
            }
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
    fn defer_reply(
        &self,
        session: &Session,
        pending: PendingReply,
        reply_size: usize,
        request: &Request<'_>,
    ) -> bool {
        let argument = request.arguments.get(1).unwrap_or_default();
        let size = request.size + reply_size;
        let record = CommandRecord {
            command: request.number,
            keyspace: request.keyspace,
            started_us: request.started_us,
            size,
            argument_count: request.arguments.count(),
            argument: Bytes::copy_from_slice(
                &argument[..argument.len().min(SLOWLOG_ARGUMENT_SIZE_MAX)],
            ),
        };
        let mut replies = self.replies.borrow_mut();
        replies.push_pending(pending, session.protocol, request.suppressed, record);
        self.client.pending_count.set(replies.pending_count());
        self.shared.metrics.commands_pending.add(1);
        self.shared.metrics.pending_bytes.add(size as u64);
        false
    }

    /// Handles all but the data commands of the command table outside `MULTI`. Returns true if the
    /// command was executed and has completed.
    fn execute_local(
        &self,
        session: &mut Session,
        (row, parsed): (&Row<S>, &Parsed<'_, S>),
        request: &Request<'_>,
        limits: &Limits,
    ) -> bool {
        // Only `EXEC` is pending inside a transaction. It holds the queued commands until it completes.
        let queued_size = session.transaction.as_ref().map_or(0, |transaction| transaction.size);
        let outcome = match parsed {
            Parsed::Table(command) if !transaction::is_queueing(session, command) => {
                commands::execute(&mut self.command_context(session, request), command)
            }
            Parsed::Data(command) if session.transaction.is_none() => {
                commands::execute_registered(&mut self.command_context(session, request), *command)
            }
            Parsed::Table(_) | Parsed::Data(_) => {
                self.queue(session, (row, parsed), request, limits)
            }
            Parsed::Local(local) => self.run_or_queue(session, (row, local), request, limits),
            Parsed::Invalid(error) => {
                // `WATCH` without a key is harmless, as in Redis.
                session.watches.was_rejected |=
                    row.spec.name == "watch" && 1 < request.arguments.count();
                Outcome::error(error.to_string())
            }
        };
        let is_rejected = matches!(parsed, Parsed::Local(_) | Parsed::Invalid(_))
            && matches!(&outcome, Outcome::Reply(Reply::Error(text)) if ErrorKind::of(text) != ErrorKind::Moved);
        if is_rejected {
            session.record_rejection();
        }
        // `SELECT` of an absent number is well formed, and counts as a failed call.
        let is_rejected = is_rejected
            && (matches!(parsed, Parsed::Invalid(_)) || command::parse(request.arguments).is_err());
        self.publish(session);
        // A command that re-enables replies gets a reply itself.
        let enables_replies = matches!(
            parsed,
            Parsed::Table(Command::Client(ClientCommand::Reply(ReplyMode::On)) | Command::Reset)
        );
        let request = &Request { suppressed: request.suppressed && !enables_replies, ..*request };
        // Read the protocol after execution, so that `HELLO` replies in the new protocol.
        let protocol = session.protocol;
        match outcome {
            Outcome::Reply(reply) => self.replies.borrow_mut().write(|output| {
                let size_before = output.len();
                encode(&reply, protocol, self.shared.reply_size_max(), output);
                match &reply {
                    Reply::Error(text) if is_rejected => {
                        // A rejected command does not count as a failed call.
                        self.shared.record_rejection(request.number, request.keyspace, text);
                        output.truncate(if request.suppressed {
                            size_before
                        } else {
                            output.len()
                        });
                    }
                    _ => self.finish_reply(request, size_before, output),
                }
            }),
            Outcome::Encoded(encoded) if !request.suppressed => {
                self.replies.borrow_mut().write(|output| output.extend_from_slice(&encoded));
            }
            Outcome::Pending { reply, reply_size } => {
                let size = queued_size + reply_size.min(REPLY_SIZE_MAX);
                return self.defer_reply(session, reply, size, request);
            }
            Outcome::Hold(until) => {
                self.defer_reply(session, until, 0, &Request { suppressed: true, ..*request });
                self.write_pushes(|_| true);
                return false;
            }
            Outcome::Encoded(_) | Outcome::Nothing => (),
        }
        !is_rejected
    }

    fn run_or_queue(
        &self,
        session: &mut Session,
        (row, local): (&Row<S>, &Local<S>),
        request: &Request<'_>,
        limits: &Limits,
    ) -> Outcome {
        let run = |session: &mut Session| (local.run)(&mut self.command_context(session, request));
        let Some(transaction) = &mut session.transaction else { return run(session) };
        transaction.order = transaction.order.max(row.order);
        if row.spec.has(FLAG_NO_MULTI) {
            return Outcome::error(transaction::NOT_ALLOWED_IN_MULTI);
        }
        // A stub has no effect, so it is tried now, and its error aborts the transaction.
        match row.is_stub().then(|| run(session)) {
            Some(refusal @ Outcome::Reply(Reply::Error(_))) => refusal,
            _ => self.queue(session, (row, &Parsed::Local(local)), request, limits),
        }
    }

    /// Queues a command for `EXEC`; see `transaction::queue`.
    fn queue(
        &self,
        session: &mut Session,
        (row, command): (&Row<S>, &Parsed<'_, S>),
        request: &Request<'_>,
        limits: &Limits,
    ) -> Outcome {
        if let Some(moved) =
            transaction::redirect(&self.shared.service, session, (row, command), request.arguments)
        {
            return Outcome::Reply(moved);
        }
        let reply_size = command.reply_size(&self.shared.service, session.keyspace);
        let total = self.shared.metrics.query_bytes.get();
        let sizes = (request.size, reply_size);
        let outcome =
            transaction::queue(session, command, request.arguments, sizes, (limits, total));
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

/// Returns true for single-key commands that are always fast. They are timed in batches.
#[inline]
fn is_fast(command: &Command<'_>) -> bool {
    matches!(
        command,
        Command::Get { .. }
            | Command::Set { .. }
            | Command::SetNx { .. }
            | Command::GetDel { .. }
            | Command::GetEx { .. }
            | Command::Append { .. }
            | Command::StrLen { .. }
            | Command::IncrBy { .. }
            | Command::IncrByFloat { .. }
            | Command::Expire { .. }
            | Command::Ttl { .. }
            | Command::PTtl { .. }
            | Command::Persist { .. }
            | Command::Type { .. }
    )
}
