//! Runs a transaction with scripts in memory. Its writes are applied together, after the last command.

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::flash::KeyHash;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::LocalCache;
use super::disk_tier::fetched::FetchedValues;
use crate::command::script::{self, Effects, Environment};

impl LocalCache {
    /// Runs a transaction in a keyspace without a disk tier.
    pub(crate) fn run_scripts_now(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
        is_in_shard: &dyn Fn(&[u8]) -> bool,
    ) -> (Reply, Effects) {
        let (reply, mut effects) =
            self.evaluate_scripts(commands, watches, is_in_shard, &FetchedValues::default());
        (self.commit(reply, &mut effects), effects)
    }

    pub(super) fn evaluate_scripts(
        &self,
        commands: &[OwnedCommand],
        watches: &[(Bytes, u64)],
        is_in_shard: &dyn Fn(&[u8]) -> bool,
        fetched: &FetchedValues,
    ) -> (Reply, Effects) {
        if watches.iter().any(|(key, token)| self.watch_token(key) != *token) {
            return (Reply::NullArray, Effects::default());
        }
        let store = self.store();
        let environment = Environment {
            view: &self.view(&store, fetched),
            is_in_shard,
            count_receivers: &|it| self.feed.broker().count_receivers(it),
            wants_changes: self.feed.is_wanted(),
            now_ms: runtime::clock::wall_ms(),
        };
        script::evaluate(commands, &environment)
    }

    /// Applies the effects in the same way as `evaluate` does for one command.
    pub(super) fn commit(&self, reply: Reply, effects: &mut Effects) -> Reply {
        let store = &mut *self.store_mut();
        let absent = effects.keys.iter().filter(|(_, it)| it.version_read == Some(0));
        absent.for_each(|(key, _)| self.disk_tier.record_change(key));
        let targets = effects.keys.iter().filter(|(_, it)| it.is_target);
        let hashes = || targets.map(|(key, _)| KeyHash::of(key)).collect();
        if let Err(refusal) = self.apply_writes(store, effects.writes().collect(), hashes) {
            effects.roll_back();
            return refusal;
        }
        self.feed.report(self.number, &effects.changes);
        for (key, _) in effects.keys.iter().filter(|(_, it)| it.is_used) {
            let _found = store.get(slots::slot(key), key);
        }
        reply
    }
}
