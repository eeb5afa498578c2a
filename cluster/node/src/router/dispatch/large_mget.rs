//! Runs a cross-shard `MGET` in batches if its reply may exceed the size limit, so that the node
//! holds at most about twice the limit in memory.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_wire::reply::Reply;

use crate::api::Execution;
use crate::command::scatter::Merge;
use crate::command::{Invocation, OwnedInvocation};
use crate::config::ClusterMode;
use crate::context::Shards;
use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};
use crate::placement::Route;
use crate::request::pipeline::{Caller, Kind, Nesting, PipelineOrder, Slots};
use crate::request::split::stopping_error;
use crate::router::dispatch::Router;

/// A batch takes no further shard once its values have this estimated size, in bytes.
const BATCH_SIZE_MAX: usize = REPLY_SIZE_MAX / 4;

/// Assumed size of a value that this node has no replica of. Assuming the maximum would make every
/// large `MGET` run in batches in a cluster of more than three nodes.
const VALUE_SIZE_ASSUMED: usize = 64 * 1024;

impl Router {
    /// Starts an `MGET` in batches if its reply may be too large. Returns `None` for
    /// any other command, which the caller passes to `execute`.
    pub(crate) fn mget_in_pieces(
        self: &Rc<Self>,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Execution> {
        let keys = (command.merge()? == Merge::Gather).then(|| command.arguments.skip(1))?;
        // In redirect mode, all keys of a command are in one shard.
        if self.context.config().mode == ClusterMode::Redirect {
            return None;
        }

        let mut groups = keys.iter().map(|key| self.group_of_key(shards, slots::slot(key), key));
        let first = groups.next();
        if groups.all(|group| Some(group) == first) {
            return None; // One leader reads all keys atomically and checks the size itself.
        }

        let size = |key| {
            self.reply_sizes.value_size(Route::Consensus(shards), key).unwrap_or(VALUE_SIZE_ASSUMED)
        };
        let sizes: Vec<usize> = keys.iter().map(size).collect();
        if sizes.iter().sum::<usize>() <= REPLY_SIZE_MAX {
            return None;
        }

        let keys: Vec<(Bytes, usize)> =
            keys.iter().map(Bytes::copy_from_slice).zip(sizes).collect();
        // The batches record no read intervals, so the command cannot be ordered against concurrent
        // reads and must run exclusively.
        let this = Rc::clone(self);
        let entry = order.enter(Kind::Exclusive, Slots::None);
        // The whole command holds the connection's permit.
        let caller = Caller::new(&order.nested(Nesting::Innermost));

        Some(Execution::Pending(Box::pin(async move {
            let Some(_permit) = entry.permit().await else { return stopping_error() };
            let all = || keys.iter().map(|(key, _)| key.clone()).collect();
            let read = async |caller| this.read_in_batches(shards, &keys, &caller).await;
            this.read_isolated(shards, caller, all, read).await
        })))
    }

    /// Reads the keys in batches, using their estimated sizes. Stops with an error as soon as the
    /// values exceed the reply limit.
    async fn read_in_batches(
        self: &Rc<Self>,
        shards: Shards,
        keys: &[(Bytes, usize)],
        caller: &Caller,
    ) -> Reply {
        let mut by_group = BTreeMap::<u32, Vec<usize>>::new();
        for (position, (key, _)) in keys.iter().enumerate() {
            by_group
                .entry(self.group_of_key(shards, slots::slot(key), key))
                .or_default()
                .push(position);
        }
        let mut values = vec![Reply::Null; keys.len()];
        let mut size = 0;
        while !by_group.is_empty() {
            // A shard's keys stay together, so that they are read at one point in time.
            let mut batch = Vec::new();
            let mut batch_size = 0;
            while batch_size < BATCH_SIZE_MAX
                && let Some((_, positions)) = by_group.pop_first()
            {
                batch_size += positions.iter().map(|it| keys[*it].1).sum::<usize>();
                batch.extend(positions);
            }
            let reply = self.mget(shards, batch.iter().map(|it| &keys[*it].0), caller).await;
            let Reply::Array(found) = reply else { return reply };
            size += found.iter().map(value_size).sum::<usize>();
            batch.into_iter().zip(found).for_each(|(position, value)| values[position] = value);
            if REPLY_SIZE_MAX < size {
                return reply_too_large();
            }
        }
        Reply::Array(values)
    }

    async fn mget(
        self: &Rc<Self>,
        shards: Shards,
        keys: impl Iterator<Item = &Bytes>,
        caller: &Caller,
    ) -> Reply {
        let arguments = Vec::from_iter([&b"MGET"[..]].into_iter().chain(keys.map(|key| &key[..])));
        let command = OwnedInvocation::of(&arguments);
        match self.job(shards, &command.borrowed(), &mut Slots::None) {
            Ok(job) => Rc::clone(self).run_parts(job, caller.clone()).await,
            Err(rejection) => rejection,
        }
    }
}
