//! How large a reply will be, before anything is done for it: a few bytes may ask for any number of megabytes.
//!
//! What is read in one go, a command in one shard, has its bound where it is evaluated. Here are those of what
//! is put together: transactions, and `MGET` over several shards.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::command::{Command, OwnedCommand, SetOptions, parse};
use evenkeel_wire::reply::Reply;

use crate::api::{Execution, KEYSPACE_CACHE, KEYSPACE_DEFAULT, Order};
use crate::command::{self, REPLY_SIZE_MAX, VALUE_FRAMING_SIZE, reply_too_large, value_size};
use crate::config::ClusterMode;
use crate::node::Node;
use crate::order::{Entry, Kind, Slots};
use crate::overflow::wish;
use crate::range::ANSWER_SIZE_MAX;

/// So many values fit into a reply, however large they are.
const VALUE_COUNT_SAFE: usize = 14;
/// Values that `MGET` reads at a time if all together may be too large, in bytes.
const PIECE_SIZE: usize = REPLY_SIZE_MAX / 4;
/// What is assumed of a value of which this node has no replica: with the most that is possible, every large
/// `MGET` in a cluster of more than three nodes would be read piece by piece.
const VALUE_SIZE_USUAL: usize = 64 * 1024;
/// The longest number that `INCRBYFLOAT` leaves, in bytes.
const NUMBER_SIZE_MAX: usize = 512;

const _: () = assert!(VALUE_COUNT_SAFE * (VALUE_SIZE_MAX + VALUE_FRAMING_SIZE) <= REPLY_SIZE_MAX);

impl Node {
    /// Bytes that the reply to a command may have, as far as this node can tell: of a value of which it has no
    /// replica, the most that is possible. What has to come back from the cache's SSD counts too, returned or not. Cost:
    /// a look at each key of a command that returns values.
    pub fn reply_size(&self, keyspace: u8, command: &Command<'_>) -> usize {
        if matches!(command, Command::Keys { .. }) {
            return REPLY_SIZE_MAX;
        }
        if matches!(command, Command::KeyRange(_)) {
            return ANSWER_SIZE_MAX;
        }
        if !returns_values(command) {
            let recalls = keyspace == KEYSPACE_CACHE && wish::looks(command);
            return if recalls { self.recall_size(command) } else { 0 };
        }
        let size = |key| self.value_size(keyspace, key).unwrap_or(VALUE_SIZE_MAX);
        command::keys(command).map(size).sum::<usize>().min(REPLY_SIZE_MAX)
    }

    /// Whoever only asks for the size of a value on the SSD gets all of it into memory.
    fn recall_size(&self, command: &Command<'_>) -> usize {
        let is_away = |key: &&[u8]| self.value_size(KEYSPACE_CACHE, key).is_none();
        let keys = command::keys(command).filter(|key| self.overflow.has(key)).filter(is_away);
        REPLY_SIZE_MAX.min(keys.count() * VALUE_SIZE_MAX)
    }

    /// `reply_size` of a kept command in `default`.
    pub(crate) fn reply_size_of(&self, owned: &OwnedCommand) -> usize {
        let arguments = owned.arguments();
        parse(&arguments).map_or(0, |command| self.reply_size(KEYSPACE_DEFAULT, &command))
    }

    /// Of a shelved key, at most. `None`: this node has no replica of it.
    fn value_size(&self, keyspace: u8, key: &[u8]) -> Option<usize> {
        let slot = slots::slot(key);
        if keyspace == KEYSPACE_CACHE {
            let found = self.cache.borrow().peek(slot, key).map(|found| found.size as usize);
            return found.or_else(|| (!self.overflow.has(key)).then_some(0));
        }
        let store = self.store.borrow();
        let found = store.peek_named(slot, key).map(|found| found.size).or_else(|| {
            store.shelved_at(slot, store.rank(key)).map(|shelved| shelved.value_size_max).max()
        });
        let found = found.map(|size| size as usize);
        found.or_else(|| self.is_voter(self.group_of(slot)).then_some(0))
    }

    /// An `MGET` in `default` whose parts together may be too large: they are not all had at once. `None`: it is
    /// no such command.
    pub fn mget_in_pieces(
        self: &Rc<Node>,
        command: &Command<'_>,
        order: &Order,
    ) -> Option<Execution> {
        let Command::MGet { keys } = command else { return None };
        // Where clients follow the leaders, all keys are in one shard.
        if keys.count() <= VALUE_COUNT_SAFE || self.config.mode == ClusterMode::Redirect {
            return None;
        }
        let mut groups = keys.iter().map(|key| self.group_of(slots::slot(key)));
        let first = groups.next();
        if groups.all(|group| Some(group) == first) {
            return None; // Its leader reads them as of one moment, and knows how large they are.
        }
        let size = |key| self.value_size(KEYSPACE_DEFAULT, key).unwrap_or(VALUE_SIZE_USUAL);
        let sizes: Vec<usize> = keys.iter().map(size).collect();
        if sizes.iter().sum::<usize>() <= REPLY_SIZE_MAX {
            return None;
        }
        let keys: Vec<(Bytes, usize)> =
            keys.iter().map(Bytes::copy_from_slice).zip(sizes).collect();
        // Read piece by piece, it would not be known as of when it is.
        let (node, entry) = (Rc::clone(self), order.enter(Kind::Alone, Slots::None));
        let order = order.clone();
        Some(Execution::Pending(Box::pin(async move {
            let _turn = match entry {
                Entry::Now(turn) => Some(turn),
                Entry::Later(receiver) => receiver.await.ok(),
            };
            let reply = node.gather(&keys).await;
            order.hear(); // What leaders have said meanwhile, no replica may unsay.
            reply
        })))
    }

    /// Reads keys, with the sizes that they may have, until it is certain that they are too large.
    async fn gather(self: &Rc<Node>, mut keys: &[(Bytes, usize)]) -> Reply {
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

    async fn mget(self: &Rc<Node>, keys: impl Iterator<Item = &Bytes>) -> Reply {
        let name = std::iter::once(Bytes::from_static(b"MGET"));
        let owned = OwnedCommand { arguments: name.chain(keys.cloned()).collect() };
        let execution = {
            let arguments = owned.arguments();
            let command = parse(&arguments).expect("its keys were read before");
            // Its turn is the whole command's.
            self.execute(KEYSPACE_DEFAULT, &arguments, &command, &Order::new())
        };
        match execution {
            Execution::Done(reply) => reply,
            Execution::Pending(reply) => reply.await,
        }
    }
}

/// The refusal of a transaction whose reply would be too large, given the sizes of values before it begins.
pub(crate) fn refuse_transaction(
    commands: &[OwnedCommand],
    size_before: impl Fn(&[u8]) -> usize,
) -> Option<Reply> {
    if commands.iter().map(|owned| owned.arguments.len()).sum::<usize>() <= VALUE_COUNT_SAFE {
        return None;
    }
    let (mut size, mut changed) = (0, BTreeMap::new());
    for owned in commands {
        let arguments = owned.arguments();
        let Ok(command) = parse(&arguments) else { continue };
        let size_now = |key: &[u8]| changed.get(key).copied().unwrap_or_else(|| size_before(key));
        if returns_values(&command) {
            let size_max = part_size_max(&command);
            let values =
                command::keys(&command).map(|key| VALUE_FRAMING_SIZE + size_now(key).min(size_max));
            size += values.sum::<usize>();
        }
        let changes = changes(&command, size_now);
        changed.extend(changes.into_iter().map(|(key, size)| (key.to_vec(), size)));
    }
    (REPLY_SIZE_MAX < size).then(reply_too_large)
}

/// Whether the reply has the values of the command's keys, or parts of them.
fn returns_values(command: &Command<'_>) -> bool {
    use Command as C;
    match command {
        C::Set { options: SetOptions { get, .. }, .. } => *get,
        C::Get { .. }
        | C::GetDel { .. }
        | C::GetEx { .. }
        | C::GetRange { .. }
        | C::MGet { .. } => true,
        _ => false,
    }
}

/// The most that a command returns of a value, if that can be told without it.
fn part_size_max(command: &Command<'_>) -> usize {
    match *command {
        Command::GetRange { start, end, .. } if (start < 0) == (end < 0) => {
            usize::try_from(end.saturating_sub(start).saturating_add(1)).unwrap_or(0)
        }
        _ => usize::MAX,
    }
}

/// The keys that a command changes, with the sizes that their values have then, at most.
fn changes<'a>(command: &Command<'a>, size_now: impl Fn(&[u8]) -> usize) -> Vec<(&'a [u8], usize)> {
    use Command as C;
    match *command {
        C::Set { key, value, options: SetOptions { condition: None, .. } } => {
            vec![(key, value.len())]
        }
        C::Set { key, value, .. } | C::SetNx { key, value } => {
            vec![(key, value.len().max(size_now(key)))]
        }
        C::MSet { pairs } => pairs.iter().map(|(key, value)| (key, value.len())).collect(),
        C::MSetNx { pairs } => {
            pairs.iter().map(|(key, value)| (key, value.len().max(size_now(key)))).collect()
        }
        C::Append { key, value } => vec![(key, VALUE_SIZE_MAX.min(size_now(key) + value.len()))],
        C::SetRange { key, offset, value } => {
            let end = usize::try_from(offset).unwrap_or(usize::MAX).saturating_add(value.len());
            vec![(key, VALUE_SIZE_MAX.min(end).max(size_now(key)))]
        }
        C::IncrBy { key, .. } | C::IncrByFloat { key, .. } => {
            vec![(key, size_now(key).max(NUMBER_SIZE_MAX))]
        }
        C::GetDel { key } => vec![(key, 0)],
        C::Del { keys } => keys.iter().map(|key| (key, 0)).collect(),
        C::Rename { from, to } | C::RenameNx { from, to } | C::Copy { from, to, .. } => {
            vec![(to, size_now(from).max(size_now(to)))]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
