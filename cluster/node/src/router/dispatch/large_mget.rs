//! HEADER

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::command::{Command, OwnedCommand, parse};
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, KEYSPACE_DEFAULT};
use crate::command::{REPLY_SIZE_MAX, VALUE_COUNT_SAFE, reply_too_large, value_size};
use crate::config::ClusterMode;
use crate::pipeline::{Entry, Kind, PipelineOrder, Slots};
use crate::router::dispatch::Router;

/// Values that `MGET` reads at a time if all together may be too large, in bytes.
const PIECE_SIZE: usize = REPLY_SIZE_MAX / 4;

/// What is assumed of a value of which this node has no replica: with the most that is possible, every large
/// `MGET` in a cluster of more than three nodes would be read piece by piece.
const VALUE_SIZE_USUAL: usize = 64 * 1024;

impl Router {
    /// An `MGET` in `default` whose parts together may be too large: they are not all had at once. `None`: it is
    /// no such command.
    pub(crate) fn mget_in_pieces(
        self: &Rc<Self>,
        command: &Command<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let Command::MGet { keys } = command else { return None };
        // Where clients follow the leaders, all keys are in one shard.
        if keys.count() <= VALUE_COUNT_SAFE || self.context.config().mode == ClusterMode::Redirect {
            return None;
        }
        let mut groups = keys.iter().map(|key| self.context.group_of(slots::slot(key)));
        let first = groups.next();
        if groups.all(|group| Some(group) == first) {
            return None; // Its leader reads them as of one moment, and knows how large they are.
        }
        let size =
            |key| self.reply_sizes.value_size(KEYSPACE_DEFAULT, key).unwrap_or(VALUE_SIZE_USUAL);
        let sizes: Vec<usize> = keys.iter().map(size).collect();
        if sizes.iter().sum::<usize>() <= REPLY_SIZE_MAX {
            return None;
        }
        let keys: Vec<(Bytes, usize)> =
            keys.iter().map(Bytes::copy_from_slice).zip(sizes).collect();
        // Read piece by piece, it would not be known as of when it is.
        let (this, entry) = (Rc::clone(self), order.enter(Kind::Alone, Slots::None));
        let order = order.clone();
        Some(Execution::Pending(Box::pin(async move {
            let _turn = match entry {
                Entry::Now(turn) => Some(turn),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            let reply = this.gather(&keys).await;
            order.hear(); // What leaders have said meanwhile, no replica may unsay.
            reply
        })))
    }

    /// Reads keys, with the sizes that they may have, until it is certain that they are too large.
    async fn gather(self: &Rc<Self>, mut keys: &[(Bytes, usize)]) -> Reply {
        let (mut values, mut size) = (Vec::with_capacity(keys.len()), 0);
        while !keys.is_empty() {
            let (mut count, mut piece_size) = (0, 0);
            while count < keys.len() && (count == 0 || piece_size + keys[count].1 <= PIECE_SIZE) {
                piece_size += keys[count].1;
                count += 1;
            }
            let (piece, rest) = keys.split_at(count);
            keys = rest;
            match self.mget(piece.iter().map(|(key, _)| key)).await {
                Reply::Array(more) => values.extend(more),
                error => return error,
            }
            size += values[values.len() - count..].iter().map(value_size).sum::<usize>();
            if REPLY_SIZE_MAX < size {
                return reply_too_large();
            }
        }
        Reply::Array(values)
    }

    async fn mget(self: &Rc<Self>, keys: impl Iterator<Item = &Bytes>) -> Reply {
        let name = std::iter::once(Bytes::from_static(b"MGET"));
        let owned = OwnedCommand { arguments: name.chain(keys.cloned()).collect() };
        let execution = {
            let arguments = owned.arguments();
            let command = parse(&arguments).expect("its keys were read before");
            // Its turn is the whole command's.
            self.execute(KEYSPACE_DEFAULT, &arguments, &command, &PipelineOrder::new())
        };
        match execution {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        }
    }
}
