//! Passes the data commands and scripts of a transaction to the service, and assembles its reply.

use std::rc::Rc;

use evenkeel_node::api::{PendingReply, VERSION_BULK_WORK, Watched};
use evenkeel_node::command::registry::DataCommand;
use evenkeel_node::command::script::{Script, ScriptReply};
use evenkeel_node::command::{OwnedInvocation, REPLY_SIZE_MAX, Statement};
use evenkeel_runtime::{spawn, yield_now};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::{Protocol, Reply};
use futures_util::FutureExt;

use super::access::record_script_denial;
use super::{CommandContext, NEEDS_NODE, Outcome, data};
use crate::clients::Client;
use crate::service::Service;
use crate::shared::Shared;

/// A transaction that is about to start.
#[derive(Default)]
pub(crate) struct Exec {
    statements: Vec<Statement>,
    parts: Vec<Part>,
    /// The number of parts before the first one that may write, or 0 if none does.
    before_writes: usize,
}

/// The source of one command's reply.
enum Part {
    /// It has the command's row if the reply must be adapted to RESP3.
    Data(Option<&'static DataCommand>),
    Script,
    Local(Reply),
    /// A command of the gateway that involves other nodes. It runs after the commit.
    Deferred(PendingReply),
    /// A read over all keys. It runs before the transaction if a write follows it, and else after.
    Read(PendingReply),
    Publication(Publication),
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
        if command.over_all_keys().is_some() {
            return self.parts.push(Part::Read(data::read_later(ctx, owned)));
        }
        let row = (ctx.session.protocol == Protocol::Resp3).then_some(command.row);
        self.parts.push(Part::Data(row));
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

    pub(super) fn start<S: Service>(
        self,
        ctx: &CommandContext<'_, S>,
        watched: Vec<Watched>,
        reply_size: usize,
    ) -> Outcome {
        let Exec { statements, mut parts, before_writes } = self;
        let max = ctx.shared.limits().transaction_size_max;
        if statements.iter().any(Statement::is_script) && ctx.shared.service.node().is_none() {
            return Outcome::error(NEEDS_NODE);
        } else if max
            < Statement::size_of_all(
                &statements,
                VERSION_BULK_WORK <= ctx.shared.service.cluster_version(),
            )
        {
            return Outcome::error(format!(
                "ERR with the text of each script, the request is larger than {max} bytes"
            ));
        }
        let continues = parts
            .iter()
            .any(|part| !matches!(part, Part::Data(_) | Part::Local(_) | Part::Read(_)));
        let (shared, client) = (Rc::clone(ctx.shared), Rc::clone(ctx.client));
        let (keyspace, order) = (ctx.session.keyspace, ctx.session.order.clone());
        let mut reply: PendingReply = Box::pin(async move {
            let size = run_reads(parts.iter_mut().take(before_writes), 0).await;
            let reply = match statements.is_empty() && watched.is_empty() {
                true => Reply::Array(Vec::new()),
                false => {
                    shared
                        .service
                        .start_statements(keyspace, statements, &watched, &order)
                        .reply()
                        .await
                }
            };
            let Reply::Array(replies) = reply else { return reply };
            run_reads(parts.iter_mut(), size).await;
            assemble(&shared, &client, parts, replies).await
        });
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

/// Publishes the messages of a committed transaction, and builds its reply.
async fn assemble<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    parts: Vec<Part>,
    replies: Vec<Reply>,
) -> Reply {
    let (mut replies, mut assembled) = (replies.into_iter(), Vec::with_capacity(parts.len()));
    let publish = async |publication: Publication| {
        Some(Reply::Integer(shared.broker()?.publish_paced(&publication).await as i64))
    };
    for part in parts {
        match part {
            Part::Deferred(reply) => assembled.push(reply.await),
Part::Read(_) => assembled.push(Reply::error(format!(
"ERR the reply would be more than {REPLY_SIZE_MAX} bytes: ask for fewer keys at once"))),
            Part::Local(reply) => assembled.push(reply),
            Part::Publication(publication) => assembled.extend(publish(publication).await),
            Part::Data(None) => assembled.extend(replies.next()),
            Part::Data(Some(row)) => {
                assembled.extend(replies.next().map(|it| row.reply_for_resp3(it)))
            }
            Part::Script => {
                let Some(result) = replies.next().map(ScriptReply::decode) else { continue };
                result.denial.iter().for_each(|it| record_script_denial(shared, client, it));
                for publication in result.publications {
                    publish(publication).await;
                }
                assembled.push(result.reply);
            }
        }
    }
    Reply::Array(assembled)
}

/// Returns the encoded size of a reply, in bytes.
pub(super) fn encoded_size(reply: &Reply) -> usize {
    let mut bytes = Vec::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes.len()
}
