//! Finishes the requests that were planned for another number of shards than their keyspace has now.

use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::call::{PrimaryCall, dropped};
use super::dispatch::Dispatcher;
use super::keyspace::Keyspace;
use super::replies::resharded;
use super::work::Work;
use crate::command::scatter::CROSS_SLOT;
use crate::command::transaction::not_in_transaction;
use crate::request::pipeline::Caller;

impl Dispatcher {
    /// Executes work that no longer fits into one shard. The part of a larger request leaves that to the whole.
    pub(super) async fn run_divided(self: Rc<Self>, call: PrimaryCall) -> Reply {
        let (request, order, _permit) = call.into_parts();
        let id = request.target.shard.keyspace;
        let caller = Caller::new(&order.expect("the dispatcher's calls have a client"));
        let covers_shard = request.work.covers_shard();

        match request.work {
            Work::Transaction(_) if covers_shard => not_in_transaction(),
            Work::Command(_) if covers_shard => resharded(),
            Work::ReadWithAge(_) => resharded(),
            _ if !self.coordinates() => ErrorKind::CrossSlot.reply(CROSS_SLOT),
            Work::Transaction(transaction) => self.run_atomically(id, transaction, caller).await,
            Work::Command(command) => self.run_command_atomically(id, command, caller).await,
            _ => unreachable!("other work has at most one key"),
        }
    }

    /// Runs a request that visits all shards, and repeats it if it fails in a layout that has been replaced.
    pub(super) async fn run_in_one_layout(
        &self,
        id: KeyspaceId,
        run: impl AsyncFn(&Keyspace) -> Reply,
    ) -> Reply {
        loop {
            let Some(keyspace) = self.host.keyspace(id) else { return dropped() };
            let reply = run(&keyspace).await;
            if !reply.is_error() || !self.host.has_resharded(&keyspace) {
                return reply;
            }
        }
    }
}
