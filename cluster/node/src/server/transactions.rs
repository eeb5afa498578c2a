//! The node's interface for the transactions of the typed API.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::VERSION_TRANSACTIONS;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use super::items::{interpret, key_and_condition, statements_of};
use crate::api::{ItemCommand, ItemCondition, ItemReply, TransactionStatus};
use crate::command::transaction::Transaction;
use crate::command::{Statement, unknown_keyspace_error};
use crate::context::Shards;
use crate::pipeline::PipelineOrder;
use crate::placement::Route;
use crate::router::{Conditional, leader_only_caller, transaction};
use crate::server::Node;
use crate::state_machine::ABSENT;

impl Node {
    /// Runs operations in order and atomically, in a Paxos or Raft keyspace. Returns `None`, and changes
    /// nothing, unless `conditions` and those of the operations hold before the first operation.
    ///
    /// A value that the transaction writes has no version in the replies.
    ///
    /// # Errors
    /// The keyspace has another mode, a limit is exceeded, or a shard is unavailable.
    pub async fn execute_items(
        self: &Rc<Node>,
        keyspace: u8,
        mut conditions: Vec<(Bytes, ItemCondition)>,
        mut operations: Vec<ItemCommand>,
    ) -> Result<Option<Vec<ItemReply>>, RequestError> {
        let shards = self.transactional_shards(keyspace)?;
        let mask = self.version_mask(Route::Consensus(shards));
        for operation in &mut operations {
            if let ItemCommand::Put { key, condition, .. }
            | ItemCommand::Delete { key, condition } = operation
            {
                conditions.push((key.clone(), std::mem::replace(condition, ItemCondition::Always)));
            }
        }
        conditions.retain(|(_, it)| *it != ItemCondition::Always);
        for (_, condition) in &mut conditions {
            match condition {
                ItemCondition::Version(version) if *version & ABSENT != 0 => return Ok(None),
                ItemCondition::Version(version) => *version = mask.token(*version),
                _ => (),
            }
        }
        let statements = operations.iter().map(statements_of).collect::<Result<Vec<_>, _>>()?;
        let transaction = Transaction::of(statements.concat());
        transaction::slots_of(&transaction, self.string_size_max(keyspace)).map_err(to_error)?;
        let all = Conditional { transaction, conditions, fails_as_a_whole: true };
        let caller = leader_only_caller(&PipelineOrder::new());
        let (reply, before) =
            self.router.coordinate(shards, all, caller).await.map_err(to_error)?;
        let Reply::Array(replies) = reply.into_result()? else { return Ok(None) };
        let (mut replies, mut written) = (replies.into_iter(), BTreeSet::new());
        let results = operations.iter().zip(statements).map(|(operation, statements)| {
            let (key, _) = key_and_condition(operation);
            written.extend(matches!(operation, ItemCommand::Put { .. }).then_some(key));
            let token = if written.contains(key) { ABSENT } else { before.token(key) };
            let own = statements.iter().zip(&mut replies).map(|pair| match pair {
                (Statement::Token(_), _) => Reply::Integer(token as i64),
                (_, reply) => reply,
            });
            interpret(operation, Reply::Array(own.collect()), mask)
        });
        results.collect::<Result<_, _>>().map(Some)
    }

    /// Returns the counters of transactions across shards.
    pub fn transaction_status(&self) -> TransactionStatus {
        let mut status = TransactionStatus::default();
        self.router.report(&mut status);
        self.resolver.report(&mut status);
        status
    }

    fn transactional_shards(&self, keyspace: u8) -> Result<Shards, RequestError> {
        match self.placement.route(keyspace).ok_or_else(|| unknown_keyspace_error(keyspace.into()))? {
            Route::Consensus(shards) if self.router.has_transactions() => Ok(shards),
            Route::Consensus(_) => Err(ErrorKind::FailedPrecondition.error(format_args!(
                "a transaction needs cluster version {VERSION_TRANSACTIONS}: upgrade all nodes, and \
                 then run `evenkeel cluster upgrade`"
            ))),
            _ => Err(ErrorKind::FailedPrecondition.error("a transaction needs a Paxos or Raft keyspace")),
        }
    }
}

fn to_error(reply: Reply) -> RequestError {
    reply.into_result().expect_err("a failure has an error reply")
}
