//! Passes the data commands and scripts of a transaction to the service, and assembles its reply.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::{Execution, Watched};
use evenkeel_node::command::script::ScriptReply;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::{CommandContext, NEEDS_NODE, Outcome};
use crate::clients::Client;
use crate::security::resp::record_script_denial;
use crate::service::Service;
use crate::shared::Shared;

/// A transaction that is about to start.
#[derive(Default)]
pub(crate) struct Exec {
    data: Vec<OwnedCommand>,
    /// The size of `data`. With the texts of its scripts, that can be far more than the client sent.
    size: usize,
    parts: Vec<Part>,
}

/// The source of one command's reply.
enum Part {
    Data,
    Script,
    Local(Reply),
}

impl Exec {
    pub(super) fn add_data(&mut self, command: OwnedCommand) {
        self.add(command, Part::Data);
    }

    pub(super) fn add_script(&mut self, command: OwnedCommand) {
        self.add(command, Part::Script);
    }

    pub(super) fn add_reply(&mut self, reply: Reply) {
        self.parts.push(Part::Local(reply));
    }

    fn add(&mut self, command: OwnedCommand, part: Part) {
        self.size += command.arguments.iter().map(Bytes::len).sum::<usize>();
        self.data.push(command);
        self.parts.push(part);
    }

    pub(super) fn start<S: Service>(
        self,
        ctx: &CommandContext<'_, S>,
        watched: Vec<Watched>,
        reply_size: usize,
    ) -> Outcome {
        let Exec { data, size, parts } = self;
        let (service, keyspace) = (&ctx.shared.service, ctx.session.keyspace);
        let execution = if data.is_empty() && watched.is_empty() {
            Execution::Done(Reply::Array(Vec::new()))
        } else if parts.iter().any(|part| matches!(part, Part::Script)) {
            let Some(node) = service.node() else { return Outcome::error(NEEDS_NODE) };
            let (order, max) =
                (ctx.session.order.clone(), ctx.shared.limits().transaction_size_max);
            if max < size {
                return Outcome::error(format!(
                    "ERR with the text of each script, the request is larger than {max} bytes"
                ));
            }
            Execution::Pending(Box::pin(async move {
                node.run_scripts(keyspace, data, &watched, &order).await
            }))
        } else {
            service.transaction(keyspace, data, &watched, &ctx.session.order)
        };
        match execution {
            Execution::Done(reply) => {
                Outcome::Reply(assemble(ctx.shared, ctx.client, parts, reply))
            }
            Execution::Pending(reply) => {
                let (shared, client) = (Rc::clone(ctx.shared), Rc::clone(ctx.client));
                let reply = Box::pin(async move { assemble(&shared, &client, parts, reply.await) });
                Outcome::Pending { reply, reply_size }
            }
        }
    }
}

/// The reply of an aborted or failed transaction is returned unchanged.
fn assemble<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    parts: Vec<Part>,
    reply: Reply,
) -> Reply {
    let Reply::Array(replies) = reply else { return reply };
    let mut replies = replies.into_iter();
    let assembled = parts.into_iter().filter_map(|part| match part {
        Part::Local(reply) => Some(reply),
        Part::Data => replies.next(),
        Part::Script => {
            let result = ScriptReply::decode(replies.next()?);
            result.denial.iter().for_each(|reason| record_script_denial(shared, client, reason));
            Some(result.reply)
        }
    });
    Reply::Array(assembled.collect())
}
