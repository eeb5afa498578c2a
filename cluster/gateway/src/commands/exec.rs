//! Passes the data commands and scripts of a transaction to the service, and assembles its reply.

use std::rc::Rc;

use evenkeel_node::api::{PendingReply, PipelineOrder, Watched};
use evenkeel_node::command::registry::DataCommand;
use evenkeel_node::command::script::{Script, ScriptReply};
use evenkeel_node::command::{AllKeys, Invocation, OwnedInvocation, REPLY_SIZE_MAX, Statement};
use evenkeel_node::pubsub::Ticket;
use evenkeel_runtime::{spawn, yield_now};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::{Protocol, Reply};
use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::access::{record_script_denial, retain};
use super::{CommandContext, NEEDS_NODE, Outcome, data, scripts, tracking};
use crate::clients::Client;
use crate::service::Service;
use crate::session::Session;
use crate::shared::Shared;

/// A transaction that is about to start.
#[derive(Default)]
pub(crate) struct Exec {
    statements: Vec<Statement>,
    parts: Vec<Part>,
    /// The number of parts before the first one that may write, or 0 if none does.
    before_writes: usize,
    /// One of its reads over all keys must see the same state as the other parts.
    has_exact_read: bool,
}

/// The source of one command's reply.
enum Part {
    /// It has the command's row if the reply must be adapted to RESP3.
    Data(Option<&'static DataCommand>),
    /// `KEYS` as a statement. The keys that the client may not list are removed from its reply.
    Keys,
    Script,
    /// A script that has run.
    Finished(ScriptReply),
    /// A statement that the client has not sent.
    Internal,
    Local(Reply),
    /// A command of the gateway that has effects or involves other nodes. It runs after the commit.
    Deferred(PendingReply),
    /// A read over all keys. It runs before the transaction if a write follows it, and else after.
    Read(PendingReply),
    Publication(Publication),
}

impl Part {
    fn result(&self) -> Option<&ScriptReply> {
        if let Part::Finished(result) = self { Some(result) } else { None }
    }

    fn publications(&self) -> &[Publication] {
        match self {
            Part::Publication(it) => std::slice::from_ref(it),
            other => other.result().map_or(&[], |it| &it.publications),
        }
    }
}

impl Exec {
    pub(super) fn new(before_writes: usize) -> Exec {
        Exec { before_writes, ..Exec::default() }
    }

    pub(super) fn add_data<S: Service>(
        &mut self,
        ctx: &CommandContext<'_, S>,
        owned: OwnedInvocation,
    ) {
        let command = owned.borrowed();
        if let Some(read) = command.over_all_keys() {
            self.has_exact_read |=
                matches!(read, AllKeys::DbSize | AllKeys::Keys { .. } | AllKeys::RandomKey);
            return self.parts.push(Part::Read(data::read_later(ctx, owned)));
        } else if command.has_key_patterns() {
            return self.add_script(scripts::wrap(ctx, &owned));
        }
        let row = (ctx.session.protocol == Protocol::Resp3).then_some(command.row);
        self.parts.push(Part::Data(row));
        self.statements.push(Statement::Command(owned));
    }

    /// Adds a command that `can_be_statement` as one.
    pub(super) fn add_over_all_keys(&mut self, owned: OwnedInvocation) {
        let is_listing = matches!(owned.borrowed().over_all_keys(), Some(AllKeys::Keys { .. }));
        self.parts.push(if is_listing { Part::Keys } else { Part::Data(None) });
        self.statements.push(Statement::Command(owned));
    }

    pub(super) fn add_script(&mut self, script: Script) {
        self.parts.push(Part::Script);
        self.statements.push(script.into());
    }

    pub(super) fn add_reply(&mut self, reply: Reply) {
        self.parts.push(Part::Local(reply));
    }

    pub(super) fn add_deferred(&mut self, reply: PendingReply) {
        self.parts.push(Part::Deferred(reply));
    }

    pub(super) fn add_publication(&mut self, publication: Publication) {
        self.parts.push(Part::Publication(publication));
    }

    /// Starts a script or a command that the client has not put into a transaction.
    pub(super) fn start_single<S: Service>(
        self,
        ctx: &CommandContext<'_, S>,
        reply_size: usize,
    ) -> Outcome {
        let only = |reply| match reply {
            Reply::Array(mut replies) => replies.pop().unwrap_or(Reply::Null),
            error => error,
        };
        match self.start(ctx, Vec::new(), reply_size) {
            Outcome::Pending { reply, .. } => {
                Outcome::Pending { reply: Box::pin(reply.map(only)), reply_size }
            }
            Outcome::Reply(reply) => match only(reply) {
                // An immediate error would count as a rejection of the command.
                error @ Reply::Error(_) => Outcome::pending(async move { error }),
                reply => Outcome::Reply(reply),
            },
            other => other,
        }
    }

    /// Adds what the order of messages and client tracking need. Returns whether scripts are tracked.
    fn add_internal_statements<S: Service>(
        &mut self,
        ctx: &CommandContext<'_, S>,
    ) -> (Option<Ticket>, bool) {
        let publishes = self.parts.iter().any(|it| matches!(it, Part::Publication(_)));
        let may_publish =
            publishes || self.statements.iter().any(|it| it.is_script() && it.may_write());
        let ticket = may_publish
            .then(|| ctx.shared.broker()?.take_ticket(ctx.session.keyspace, &self.statements))
            .flatten();
        if publishes && ticket.is_some() {
            self.statements.push(Statement::Time);
            self.parts.push(Part::Internal);
        }
        if let Some(origin) =
            tracking::origin(ctx).filter(|_| self.statements.iter().any(Statement::may_write))
        {
            self.statements.insert(0, Statement::Origin(origin));
            self.statements.push(Statement::Origin(0));
            self.parts.insert(0, Part::Internal);
            self.parts.push(Part::Internal);
            self.before_writes += 1;
        }
        let is_tracked = ctx.session.tracks_scripts && ctx.client.tracking.get().is_some();
        for statement in &mut self.statements {
            if let Statement::Script(script) = statement {
                script.reports_reads = is_tracked;
            }
        }
        (ticket, is_tracked)
    }

    pub(super) fn start<S: Service>(
        mut self,
        ctx: &CommandContext<'_, S>,
        watched: Vec<Watched>,
        reply_size: usize,
    ) -> Outcome {
        let (ticket, is_tracked) = self.add_internal_statements(ctx);
        let Exec { statements, parts, before_writes, has_exact_read } = self;
        let read_count = || parts.iter().filter(|part| matches!(part, Part::Read(_))).count();
        let has_all_keys = || {
            statements.iter().flat_map(Statement::command).any(|it| it.over_all_keys().is_some())
        };
        let needs_pause = has_exact_read
            && 1 < read_count() + statements.len() + watched.len()
            && !has_all_keys();

        let max = ctx.shared.limits().transaction_size_max;
        if statements.iter().any(Statement::is_script) && ctx.shared.service.node().is_none() {
            return Outcome::error(NEEDS_NODE);
        } else if max < Statement::size_of_all(&statements) {
            return Outcome::error(format!(
                "ERR with the text of each script, the request is larger than {max} bytes"
            ));
        }

        let continues = needs_pause
            || parts.iter().any(|part| {
                !matches!(
                    part,
                    Part::Data(_) | Part::Keys | Part::Local(_) | Part::Read(_) | Part::Internal
                )
            });
        let turn = statements.iter().any(Statement::is_script).then(|| Turn::next_of(ctx.session));
        let running = Running {
            shared: Rc::clone(ctx.shared),
            client: Rc::clone(ctx.client),
            keyspace: ctx.session.keyspace,
            order: ctx.session.order.clone(),
            ticket,
            turn,
            is_tracked,
            needs_pause,
        };

        let exec = Exec { statements, parts, before_writes, has_exact_read };
        let mut reply: PendingReply = Box::pin(running.run(exec, watched));
        // This starts the transaction before any later command of the pipeline.
        if let Some(reply) = (&mut reply).now_or_never() {
            Outcome::Reply(reply)
        } else if continues {
            // The messages of a committed transaction are sent even if its client disconnects.
            let task = spawn(reply).map(|it| it.unwrap_or_else(|| ErrorKind::Stopping.reply("")));
            Outcome::Pending { reply: Box::pin(task), reply_size }
        } else {
            Outcome::Pending { reply, reply_size }
        }
    }
}

/// A transaction that has started.
struct Running<S> {
    shared: Rc<Shared<S>>,
    client: Rc<Client>,
    keyspace: u8,
    order: PipelineOrder,
    ticket: Option<Ticket>,
    turn: Option<Turn>,
    is_tracked: bool,
    needs_pause: bool,
}

/// Makes the scripts of a pipeline publish in their order. The next one may publish once this is dropped.
struct Turn {
    previous: Option<oneshot::Receiver<()>>,
    _next: oneshot::Sender<()>,
}

impl Turn {
    fn next_of(session: &Session) -> Turn {
        let (sender, receiver) = oneshot::channel();
        Turn { previous: session.last_script.replace(Some(receiver)), _next: sender }
    }

    async fn wait(turn: &mut Option<Turn>) {
        if let Some(previous) = turn.as_mut().and_then(|turn| turn.previous.take()) {
            let _closed = previous.await;
        }
    }
}

impl<S: Service> Running<S> {
    async fn run(self, exec: Exec, watched: Vec<Watched>) -> Reply {
        let Running { shared, client, keyspace, order, ticket, mut turn, is_tracked, needs_pause } =
            self;
        let Exec { statements, mut parts, before_writes, .. } = exec;
        let pause = match needs_pause.then(|| shared.service.node()).flatten() {
            Some(node) => match Box::pin(node.pause_writes(keyspace, &order)).await {
                Ok(pause) => pause,
                Err(error) => return error,
            },
            None => None,
        };
        if is_tracked {
            shared.push.tracking.borrow_mut().begin_script(client.id, keyspace);
        }

        let size = run_reads(parts.iter_mut().take(before_writes), 0).await;
        let reply = match statements.is_empty() && watched.is_empty() {
            true => Reply::Array(Vec::new()),
            false => {
                let service = &shared.service;
                service.start_statements(keyspace, statements, &watched, &order).reply().await
            }
        };

        let time_us = match reply {
            Reply::Array(replies) => Ok(add_replies(&mut parts, replies, |keys| {
                retain(&shared, &client, keyspace, keys)
            })),
            failure => Err(failure),
        };
        if is_tracked {
            let reads = parts.iter().filter_map(Part::result).flat_map(|result| &result.reads);
            shared.track_script_reads(&client, keyspace, reads);
        }

        if time_us.is_ok() {
            run_reads(parts.iter_mut(), size).await;
        }
        drop(pause);

        match time_us {
            Ok(time_us) => publish(&shared, &mut parts, ticket, &mut turn, time_us).await,
            Err(_) => drop(ticket),
        }
        Turn::wait(&mut turn).await;
        drop(turn);

        if let Err(failure) = time_us {
            return failure;
        }
        assemble(&shared, &client, parts).await
    }
}

/// Replaces the reads over all keys by their replies, and adds the size of those to `size`.
async fn run_reads(parts: impl Iterator<Item = &mut Part>, mut size: usize) -> usize {
    for part in parts {
        if let Part::Read(read) = part
            && size <= REPLY_SIZE_MAX
        {
            yield_now().await; // A keyspace in memory answers without yielding.
            let reply = read.await;
            size += encoded_size(&reply);
            if size <= REPLY_SIZE_MAX {
                *part = Part::Local(reply);
            }
        }
    }
    size
}

/// Replaces the statements by their replies. Returns the time of a transaction that has messages.
fn add_replies(
    parts: &mut [Part],
    replies: Vec<Reply>,
    filter_keys: impl Fn(Reply) -> Reply,
) -> u64 {
    let statements = parts
        .iter_mut()
        .filter(|it| matches!(it, Part::Data(_) | Part::Keys | Part::Script | Part::Internal));
    let mut time_us = 0;
    for (part, reply) in statements.zip(replies) {
        match (&*part, reply) {
            (Part::Data(None), reply) => *part = Part::Local(reply),
            (Part::Data(Some(row)), reply) => *part = Part::Local(row.reply_for_resp3(reply)),
            (Part::Keys, reply) => *part = Part::Local(filter_keys(reply)),
            (Part::Script, reply) => *part = Part::Finished(ScriptReply::decode(reply)),
            (_, Reply::Integer(time)) => time_us = time as u64,
            _ => (),
        }
    }
    parts.iter().filter_map(Part::result).map(|it| it.time_us).fold(time_us, u64::max)
}

/// Publishes the messages of a committed transaction.
async fn publish<S: Service>(
    shared: &Shared<S>,
    parts: &mut [Part],
    ticket: Option<Ticket>,
    turn: &mut Option<Turn>,
    time_us: u64,
) {
    let Some(broker) = shared.broker() else { return };
    if let Some(ticket) = &ticket
        && parts.iter().flat_map(Part::publications).any(|it| broker.is_wanted(it))
    {
        Box::pin(ticket.wait_for_turn(time_us)).await;
    }
    for part in parts {
        let mut count = 0;
        for publication in part.publications() {
            Turn::wait(turn).await;
            count = broker.publish_paced(publication).await;
        }
        if let Part::Publication(_) = part {
            *part = Part::Local(Reply::Integer(count as i64));
        }
    }
}

/// Builds the reply to a committed transaction.
async fn assemble<S: Service>(shared: &Shared<S>, client: &Client, parts: Vec<Part>) -> Reply {
    let too_large = || {
        format!(
            "ERR the reply would be more than {REPLY_SIZE_MAX} bytes: ask for fewer keys at once"
        )
    };
    let mut assembled = Vec::with_capacity(parts.len());
    for part in parts {
        assembled.push(match part {
            Part::Deferred(reply) => reply.await,
            Part::Read(_) => Reply::error(too_large()),
            Part::Local(reply) => reply,
            Part::Finished(result) => {
                for (name, count) in result.calls() {
                    if let Some(number) = shared.command_numbers.get(name.as_bytes()) {
                        shared.metrics.commands[number].calls.add(count);
                    }
                }
                result.denial.iter().for_each(|it| record_script_denial(shared, client, it));
                result.reply
            }
            Part::Data(_) | Part::Keys | Part::Script | Part::Internal | Part::Publication(_) => {
                continue;
            }
        });
    }
    Reply::Array(assembled)
}

/// Returns whether a command over all keys can be a statement in a keyspace with one shard.
pub(super) fn can_be_statement(command: &Invocation<'_>) -> bool {
    matches!(
        command.over_all_keys(),
        Some(AllKeys::DbSize | AllKeys::FlushDb | AllKeys::Keys { .. })
    )
}

/// Returns the encoded size of a reply, in bytes.
pub(super) fn encoded_size(reply: &Reply) -> usize {
    let mut bytes = Vec::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes.len()
}
