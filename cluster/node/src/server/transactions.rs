//! The node's interface for the transactions of the typed API.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use super::items::{interpret, key_and_condition, statements_of};
use crate::api::{ItemCommand, ItemCondition, ItemReply, TransactionStatus};
use crate::command::transaction::Transaction;
use crate::command::{Statement, unknown_keyspace_error};
use crate::placement::Route;
use crate::request::coordination::{Conditional, coordinate};
use crate::request::pipeline::{Caller, PipelineOrder};
use crate::router::transaction;
use crate::server::Node;
use crate::state_machine::ABSENT;

/// The order of a request that has no connection. Its client has gone when the request is dropped.
struct OwnOrder(PipelineOrder);

impl Drop for OwnOrder {
    fn drop(&mut self) {
        self.0.client().record_disconnect();
    }
}

impl Node {
    /// Runs operations in order and atomically, in a Paxos, Raft or primary-replica keyspace. Returns `None`,
    /// and changes nothing, unless `conditions` and those of the operations hold before the first operation.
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
        let route = self.transactional_route(keyspace)?;
        let mask = self.version_mask(route);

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

        let request = OwnOrder(PipelineOrder::new());
        let caller = Caller::new(&request.0);
        let result = match route {
            Route::Consensus(shards) => coordinate(&self.router, shards, all, caller).await,
            Route::PrimaryReplica(id) => {
                coordinate(&self.primary_replica.coordinator, id, all, caller).await
            }
            _ => unreachable!("the route has transactions"),
        };
        let (reply, before) = result.map_err(to_error)?;
        let Reply::Array(replies) = reply.into_result()? else { return Ok(None) };

        let mut replies = replies.into_iter();
        let mut written = BTreeSet::new();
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
        self.primary_replica.coordinator.report(&mut status);
        status
    }

    fn transactional_route(&self, keyspace: u8) -> Result<Route, RequestError> {
        let route = self
            .placement
            .route(keyspace)
            .ok_or_else(|| unknown_keyspace_error(keyspace.into()))?;
        if !route.has_leaders() {
            return Err(ErrorKind::FailedPrecondition
                .error("a transaction needs a Paxos, Raft or primary-replica keyspace"));
        }
        Ok(route)
    }
}

fn to_error(reply: Reply) -> RequestError {
    reply.into_result().expect_err("a failure has an error reply")
}
