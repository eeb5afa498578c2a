//! HEADER

use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::command::{Command, OwnedCommand, parse};

use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::cache::LocalCache;
use crate::command::{self, REPLY_SIZE_MAX, returns_values};
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::state_machine::ANSWER_SIZE_MAX;
use crate::storage::Storage;

/// Estimates the size of a reply before the command runs.
pub(crate) struct ReplySizes {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    placement: Rc<Placement>,
    cache: Rc<LocalCache>,
}

impl ReplySizes {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        placement: &Rc<Placement>,
        cache: &Rc<LocalCache>,
    ) -> Rc<ReplySizes> {
        Rc::new(ReplySizes {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            placement: Rc::clone(placement),
            cache: Rc::clone(cache),
        })
    }

    /// Bytes that the reply to a command may have, as far as this node can tell: of a value of which it has no
    /// replica, the most that is possible. What has to come back from the cache's SSD counts too, returned or not. Cost:
    /// a look at each key of a command that returns values.
    pub(crate) fn reply_size(&self, keyspace: u8, command: &Command<'_>) -> usize {
        if matches!(command, Command::Keys { .. }) {
            return REPLY_SIZE_MAX;
        }
        if matches!(command, Command::KeyRange(_)) {
            return ANSWER_SIZE_MAX;
        }
        if !returns_values(command) {
            return if keyspace == KEYSPACE_CACHE { self.cache.disk_read_size(command) } else { 0 };
        }
        let size = |key| self.value_size(keyspace, key).unwrap_or(VALUE_SIZE_MAX);
        command::keys(command).map(size).sum::<usize>().min(REPLY_SIZE_MAX)
    }

    /// `reply_size` of a kept command in `default`.
    pub(crate) fn reply_size_of(&self, owned: &OwnedCommand) -> usize {
        let arguments = owned.arguments();
        parse(&arguments).map_or(0, |command| self.reply_size(KEYSPACE_DEFAULT, &command))
    }

    /// Of a shelved key, at most. `None`: this node has no replica of it.
    pub(super) fn value_size(&self, keyspace: u8, key: &[u8]) -> Option<usize> {
        if keyspace == KEYSPACE_CACHE {
            return self.cache.value_size(key);
        }
        let slot = slots::slot(key);
        let store = self.storage.store();
        let found = store.peek_unspilled(slot, key).map(|found| found.size).or_else(|| {
            store.spilled_at(slot, store.rank(key)).map(|shelved| shelved.value_size_max).max()
        });
        let found = found.map(|size| size as usize);
        found.or_else(|| self.placement.is_voter(self.context.group_of(slot)).then_some(0))
    }
}

#[cfg(test)]
mod tests;
