//! Runs a transaction with scripts in a keyspace that may have a disk tier. Its keys are known only
//! after an evaluation, so it is evaluated until all of them were prepared beforehand.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::access::AccessIntent;
use super::fetched::FetchedValues;
use crate::cache::{LocalCache, Scope};
use crate::command::script;
use crate::command::transaction::{Effects, Transaction};
use crate::context::now;

/// Maximum number of evaluations of one transaction.
const ROUND_COUNT_MAX: u32 = 1024;
/// Maximum time of all of them.
const TIME_MAX_US: u64 = 8_000_000;

impl LocalCache {
    /// The connection must have no other command in flight.
    pub(crate) async fn run_scripts(&self, transaction: &Transaction) -> Result<Reply, Reply> {
        let mut intents = BTreeMap::new();
        let mut fetched = FetchedValues::default();
        let mut used_us = 0;

        while fetched.round_count < ROUND_COUNT_MAX && used_us < TIME_MAX_US {
            script::wait_for_turn().await;
            fetched = self.prepare(&intents, fetched).await?;
            if transaction.must_wait() {
                continue;
            }

            let is_unread = |key: &[u8]| {
                self.disk_tier.has(key)
                    && !intents.contains_key(key)
                    && !self.is_live_in_memory(key)
            };
            let start_us = now().0;
            let evaluate =
                || self.evaluate_transaction(transaction, Scope::ALL, &fetched, &is_unread);
            let Some((reply, effects)) = self.context.long_work().run(evaluate) else {
                self.promote_unchanged(&fetched);
                let _turn = self.context.long_work().wait().await;
                continue;
            };

            fetched.round_count += 1;
            used_us += now().0 - start_us;
            // The writes of an evaluation that lacked a value mean nothing.
            if ![false, true].into_iter().any(|it| self.add_intents(&effects, it, &mut intents)) {
                let (reply, _) =
                    self.commit(transaction, Scope::ALL, (reply, effects), &mut |_, _| ());
                self.promote_unchanged(&fetched);
                return Ok(reply);
            }
        }

        self.promote_unchanged(&fetched);
        Err(ErrorKind::FailedPrecondition.reply(format_args!(
            "the script exceeded its limit of {ROUND_COUNT_MAX} rounds or {} s of reads from the disk tier", TIME_MAX_US / 1_000_000
        )))
    }

    /// Adds the keys that need the disk tier and were not prepared. Returns whether there were any.
    fn add_intents(
        &self,
        effects: &Effects,
        with_writes: bool,
        intents: &mut BTreeMap<Bytes, AccessIntent>,
    ) -> bool {
        let mut has_added = false;
        for (key, it) in &effects.keys {
            let changes = with_writes && it.is_target;
            if changes {
                self.disk_tier.mark_dirty(key);
            }
            if self.disk_tier.has(key)
                && (changes || !self.is_live_in_memory(key))
                && intents.get(key).is_none_or(|prepared| changes && !prepared.changes)
            {
                let intent = AccessIntent { inspects: true, reads: true, changes, clears: false };
                intents.insert(key.clone(), intent);
                has_added = true;
            }
        }
        has_added
    }
}
