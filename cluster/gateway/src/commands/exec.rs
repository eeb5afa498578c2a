//! Passes the data commands and scripts of a transaction to the service, and assembles its reply.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::{Execution, PendingReply, Watched};
use evenkeel_node::command::registry::{self, DataCommand};
use evenkeel_node::command::script::ScriptReply;
use evenkeel_runtime::spawn;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::{Protocol, Reply};
use futures_util::FutureExt;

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
    /// It has the command's row if the reply must be adapted to RESP3.
    Data(Option<&'static DataCommand>),
    Script,
    Local(Reply),
    /// A command of the gateway that involves other nodes. It runs after the commit.
    Deferred(PendingReply),
    Publication(Publication),
}

impl Exec {
    pub(super) fn add_data(&mut self, command: OwnedCommand, protocol: Protocol) {
        let name = command.arguments.first().filter(|_| protocol == Protocol::Resp3);
        let part = Part::Data(name.and_then(|name| registry::find(name)));
        self.add(command, part);
    }

    pub(super) fn add_script(&mut self, command: OwnedCommand) {
        self.add(command, Part::Script);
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
        let continues = parts
            .iter()
            .any(|part| matches!(part, Part::Script | Part::Publication(_) | Part::Deferred(_)));
        let (shared, client) = (Rc::clone(ctx.shared), Rc::clone(ctx.client));
        let is_done = matches!(execution, Execution::Done(_));
        let reply = async move { assemble(&shared, &client, parts, execution.reply().await).await };
        if continues {
            // The messages of a committed transaction are sent even if its client disconnects.
            let task = spawn(reply).map(|it| it.unwrap_or_else(|| ErrorKind::Stopping.reply("")));
            Outcome::Pending { reply: Box::pin(task), reply_size }
        } else if is_done {
            Outcome::Reply(reply.now_or_never().expect("no other part waits"))
        } else {
            Outcome::Pending { reply: Box::pin(reply), reply_size }
        }
    }
}

/// Publishes the messages of a committed transaction. The reply of an aborted or failed one is
/// returned unchanged.
async fn assemble<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    parts: Vec<Part>,
    reply: Reply,
) -> Reply {
    let Reply::Array(replies) = reply else { return reply };
    let (mut replies, mut assembled) = (replies.into_iter(), Vec::with_capacity(parts.len()));
    let publish = async |publication: Publication| {
        Some(Reply::Integer(shared.broker()?.publish_paced(&publication).await as i64))
    };
    for part in parts {
        match part {
            Part::Deferred(reply) => assembled.push(reply.await),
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
