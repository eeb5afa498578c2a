//! The node's interface for data commands.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, OwnedCommand, SetOptions};
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, Hint, Watched};
use crate::command::is_write;
use crate::pipeline::PipelineOrder;
use crate::server::Node;

impl Node {
    /// Starts a data command. Returns `Execution::Done` if the command does not have to wait.
    ///
    /// `order` is the connection's pipeline order. Any other kind of command gets an error reply.
    pub fn execute(
        self: &Rc<Node>,
        keyspace: u8,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        if is_write(command) {
            self.record_memory_usage();
        }
        self.router.execute(keyspace, arguments, command, order)
    }

    /// Starts a transaction, which applies all of its commands or none. The reply is an array, or
    /// the null array if a watched key has changed. In the `default` keyspace, all keys must be in
    /// one hash slot.
    pub fn transaction(
        self: &Rc<Node>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        self.record_memory_usage();
        self.router.transaction(keyspace, commands, watches, order)
    }

    /// Returns the version of each key for `WATCH`, or the error reply.
    pub async fn watch(
        self: Rc<Node>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: PipelineOrder,
    ) -> Result<Vec<Watched>, Reply> {
        Rc::clone(&self.router).watch(keyspace, keys, order).await
    }

    /// Estimates an upper bound on the size of a command's reply, in bytes.
    ///
    /// A value of which this node has no replica counts as the maximum value size. Values that must
    /// be read from the disk tier count even if they are not returned. Costs one lookup per key for
    /// commands that return values.
    pub fn reply_size(&self, keyspace: u8, command: &Command<'_>) -> usize {
        self.reply_sizes.reply_size(keyspace, command)
    }

    /// Starts an `MGET` in `default` whose values may be too large to fetch at once, and fetches
    /// them in batches. Returns `None` for any other command.
    pub fn mget_in_pieces(
        self: &Rc<Node>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        self.router.mget_in_pieces(command, order)
    }

    /// Fast path for `GET` in `cache`: passes the value to `take` without building a `Reply`.
    /// Returns `None` if nothing was done and the caller must use `execute`.
    pub fn cache_get<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.cache.cache_get(key, order, take)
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
        self.cache.cache_set(key, value, options, order)
    }

    /// Fast path for `GET` in `default`: passes the value to `take` if this node may answer
    /// immediately and has the value in memory. Returns `None` if the caller must use `execute`.
    pub fn get_now<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.router.get_now(key, order, take)
    }

    /// Returns the prefetch hint for a key, or `None` if its commands will not run on this node.
    #[inline]
    pub fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        self.router.hint(keyspace, key)
    }

    /// Prefetches the data of these keys into the CPU caches. Changes no state.
    pub fn warm(&self, hints: &[Hint]) {
        self.router.warm(hints);
    }
}
