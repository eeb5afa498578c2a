//! Runs a transaction on one key. One replica evaluates all its commands and stores their result with one write, so
//! no replica ever has only a part of it.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use super::MultiMaster;
use super::commands::needs_consensus;
use super::typed::Plan;
use crate::api::Execution;
use crate::command::Statement;
use crate::command::transaction::Transaction;
use crate::request::pipeline::{Kind, PipelineOrder, Slots};

/// The key's hash slot is locked while a replica evaluates the commands.
const COMMAND_COUNT_MAX: usize = 16 * 1024;
const ARGUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;

impl MultiMaster {
    pub(crate) fn execute_transaction(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        transaction: Transaction,
        order: &PipelineOrder,
    ) -> Execution {
        if let Some(refusal) = self.refusal_of_transaction(&transaction) {
            return Execution::Done(refusal);
        }
        let Some(key) = transaction.keys().next().map(Bytes::copy_from_slice) else {
            return Execution::Done(self.reply_to(&transaction, Vec::new()));
        };

        let this = Rc::clone(self);
        let entry = order.enter(Kind::Write, Slots::One(slots::slot(&key)));
        self.start(keyspace, order, entry, async move |call| {
            let commands = transaction.statements.iter().filter_map(|statement| match statement {
                Statement::Command(command) => Some(command.clone()),
                _ => None,
            });
            match this.run_all_on_replica(call, key.clone(), commands.collect()).await {
                Ok(replies) => Ok(this.reply_to(&transaction, replies)),
                Err(error) if error.kind() == ErrorKind::Conflict => Err(reads_too_much()),
                Err(error) => Err(error),
            }
        })
    }

    fn refusal_of_transaction(&self, transaction: &Transaction) -> Option<Reply> {
        let first_key = transaction.keys().next();
        if transaction.has_scripts() {
            return Some(needs_consensus("a script"));
        } else if !transaction.watches.is_empty() || transaction.has_tokens() {
            return Some(needs_consensus("a transaction with a condition"));
        } else if transaction.covers_all_keys()
            || transaction.keys().any(|it| Some(it) != first_key)
        {
            return Some(needs_consensus("a transaction on several keys"));
        }

        if let Some(command) = transaction.commands().find(|command| Plan::of(command).is_none()) {
            let name = command.row.spec().name.to_ascii_uppercase();
            let what = format!("{name} in a transaction");
            return Some(self.refusal(&command).unwrap_or_else(|| needs_consensus(&what)));
        }

        let count = transaction.commands().count();
        let arguments = transaction.commands().flat_map(|command| command.arguments.iter());
        let size: usize = arguments.map(<[u8]>::len).sum();
        (COMMAND_COUNT_MAX < count || ARGUMENT_BYTES_MAX < size).then(|| {
            ErrorKind::Rejected.reply(format_args!(
                "the transaction has {count} commands and {size} bytes, at most {COMMAND_COUNT_MAX} \
                 and {ARGUMENT_BYTES_MAX} are allowed in a multi-master keyspace: split it"
            ))
        })
    }

    /// Adds the replies of the statements that are not commands.
    fn reply_to(&self, transaction: &Transaction, replies: Vec<Reply>) -> Reply {
        let mut replies = replies.into_iter();
        let reply_to_statement = |statement: &Statement| match statement {
            Statement::Command(_) => replies.next().expect("each command has a reply"),
            Statement::Time => Reply::Integer(self.now_ms() as i64 * 1_000),
            _ => Reply::Null,
        };
        Reply::Array(transaction.statements.iter().map(reply_to_statement).collect())
    }
}

fn reads_too_much() -> RequestError {
    ErrorKind::Rejected.error(
        "the transaction reads a large collection too often for a multi-master keyspace: split it",
    )
}
