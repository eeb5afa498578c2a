//! Released methods of `Node` that the gateway no longer uses.

use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, OwnedCommand, SetOptions};
use evenkeel_wire::reply::Reply;

use super::Node;
use crate::api::{Execution, KEYSPACE_CACHE, Watched};
use crate::command::Statement;
use crate::command::compat::{Registered, bind};
use crate::request::pipeline::PipelineOrder;

impl Node {
    /// Starts a data command. Returns `Execution::Done` if the command does not have to wait.
    ///
    /// `order` is the connection's pipeline order. Any other kind of command gets an error reply.
    pub fn execute(
        self: &Rc<Node>,
        keyspace: u8,
        arguments: &Arguments<'_>,
        _command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.parse_and_invoke(keyspace, &Vec::from_iter(arguments.iter()), order)
    }

    /// Like `execute`, for a command of the registry.
    pub fn execute_registered(
        self: &Rc<Node>,
        keyspace: u8,
        command: Registered<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.invoke(keyspace, &command.0, order)
    }

    /// Starts a transaction, which applies all of its commands or none. The reply is an array, or
    /// the null array if a watched key has changed.
    pub fn transaction(
        self: &Rc<Node>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        match commands.into_iter().map(|command| Statement::decode(command.arguments)).collect() {
            Ok(statements) => self.start_transaction(keyspace, statements, watches, order),
            Err(error) => Execution::Done(error.into()),
        }
    }

    /// Like `transaction`, for commands of which some come from `script::command`. A script may
    /// access any key, so the connection must have no other command in flight until this returns.
    pub async fn run_scripts(
        self: &Rc<Node>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Reply {
        self.transaction(keyspace, commands, watches, order).reply().await
    }

    /// Estimates an upper bound on the size of a command's reply, in bytes.
    pub fn reply_size(&self, keyspace: u8, command: &Command<'_>) -> usize {
        bind(command).map_or(0, |command| self.reply_size_of(keyspace, &command.borrowed()))
    }

    /// Like `reply_size`, for a command of the registry.
    pub fn registered_reply_size(&self, keyspace: u8, command: Registered<'_>) -> usize {
        self.reply_size_of(keyspace, &command.0)
    }

    /// Starts an `MGET` in `default` whose values may be too large to fetch at once, and fetches
    /// them in batches. Returns `None` for any other command. `execute` does this too.
    pub fn mget_in_pieces(
        self: &Rc<Node>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let shards = self.context.default_shards();
        self.router.mget_in_pieces(shards, &bind(command).ok()?.borrowed(), order)
    }

    /// Fast path for `GET` in `cache`: passes the value to `take` without building a `Reply`.
    /// Returns `None` if nothing was done and the caller must use `execute`.
    pub fn cache_get<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.cache.cache_get(slots::slot(key), key, order, take)
    }

    /// Fast path for `GET` in `default`: passes the value to `take` if this node may answer
    /// immediately and has the value in memory. Returns `None` if the caller must use `execute`.
    pub fn get_now<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.router.get_now(self.context.default_shards(), slots::slot(key), key, order, take)
    }

    /// Fast path for `SET` in `cache`, which builds no `Reply`. Returns `false` if nothing was done
    /// and the caller must use `execute`.
    pub fn cache_set(
        &self,
        key: &[u8],
        value: &[u8],
        options: SetOptions,
        order: &PipelineOrder,
    ) -> bool {
        self.fast_set(KEYSPACE_CACHE, key, value, options, order)
    }
}
