//! The node's interface for data commands.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, OwnedCommand, SetOptions};
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, Hint, Watched};
use crate::pipeline::PipelineOrder;
use crate::server::Node;

impl Node {
    /// Starts a data command. The reply is there at once if nothing has to be waited for.
    ///
    /// `order` belongs to the connection. What is not a data command gets a clear error.
    pub fn execute(
        self: &Rc<Node>,
        keyspace: u8,
        arguments: &Arguments<'_>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.router.execute(keyspace, arguments, command, order)
    }

    /// Starts a transaction: all of the commands or none. The reply is an array, or the null array if
    /// a watched key has changed. In the `default` keyspace all keys must be of one hash slot.
    pub fn transaction(
        self: &Rc<Node>,
        keyspace: u8,
        commands: Vec<OwnedCommand>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        self.router.transaction(keyspace, commands, watches, order)
    }

    /// The versions of keys, for `WATCH`: one entry a key, or the error to answer with.
    pub async fn watch(
        self: Rc<Node>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: PipelineOrder,
    ) -> Result<Vec<Watched>, Reply> {
        Rc::clone(&self.router).watch(keyspace, keys, order).await
    }

    /// Bytes that the reply to a command may have, as far as this node can tell: of a value of which it has no
    /// replica, the most that is possible. What has to come back from the cache's SSD counts too, returned or not. Cost:
    /// a look at each key of a command that returns values.
    pub fn reply_size(&self, keyspace: u8, command: &Command<'_>) -> usize {
        self.reply_sizes.reply_size(keyspace, command)
    }

    /// An `MGET` in `default` whose parts together may be too large: they are not all had at once. `None`: it is
    /// no such command.
    pub fn mget_in_pieces(
        self: &Rc<Node>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        self.router.mget_in_pieces(command, order)
    }

    /// The common case without a `Reply` in between: hands the value of a key in `cache` to `take`.
    /// `None`: nothing was done, go the long way.
    pub fn cache_get<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.cache.cache_get(key, order, take)
    }

    /// The common `SET` without a `Reply` in between. False: nothing was done, go the long way.
    pub fn cache_set(
        &self,
        key: &[u8],
        value: &[u8],
        options: SetOptions,
        order: &PipelineOrder,
    ) -> bool {
        self.cache.cache_set(key, value, options, order)
    }

    /// `GET` without a `Reply` in between: hands the value of a key in `default` to `take`, if this node
    /// may answer at once and has the bytes in memory. `None`: go the long way.
    pub fn get_now<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        self.router.get_now(key, order, take)
    }

    /// What `warm` needs to know of a key; `None` if its commands will not be carried out here.
    #[inline]
    pub fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        self.router.hint(keyspace, key)
    }

    /// Fetches what commands about these keys will read. Changes nothing.
    pub fn warm(&self, hints: &[Hint]) {
        self.router.warm(hints);
    }
}
