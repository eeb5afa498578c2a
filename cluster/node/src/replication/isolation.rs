//! Decides which requests must wait for a transaction across shards.
//!
//! **Invariant.** No request reads or writes a key while an intent locks it. A request that covers all
//! keys of a shard runs only while the shard has no intents. No client's write runs during a pause.

use std::time::Duration;

use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::Store;
use tokio::sync::oneshot;

use crate::config::NodeConfig;
use crate::context::{NodeContext, now};
use crate::encoding::transaction::{Event, Record};
use crate::replication::evaluate::Evaluated;
use crate::replication::group::Group;
use crate::replication::locks::{Need, Reservation};
use crate::state_machine::{SAMPLE_INTERVAL_US, is_expired};
use crate::task::range::RangeTask;
use crate::task::step::{Action, Step};
use crate::task::{Request, Task};

/// Completes when the request should be tried again.
type Wait = oneshot::Receiver<()>;

/// See `Group::wait`.
const WAIT_COUNT_MAX: u32 = 3;

/// A transaction of this age takes the reservations of younger ones. Otherwise one that needs many contended
/// keys could lose its first reservations again and again before it has the last.
const DISPLACING_AGE_US: u64 = 1_000_000;

/// Upper limit of `lock_timeout`.
const LOCK_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// Returns for how long a coordinator may block keys. A request that waits for it still has time to run.
pub(crate) fn lock_timeout(request_timeout: Duration) -> Duration {
    LOCK_TIMEOUT_MAX.min(request_timeout / 2)
}

impl Group {
    /// Must be called periodically.
    pub(crate) fn tick_locks(&mut self, config: &NodeConfig) {
        let timeout_ms = lock_timeout(config.request_timeout).as_millis() as u64;
        let mut intents = self.machine.transactions.intents().values();
        let has_old_intent = intents.any(|it| it.time_ms + timeout_ms <= self.time_ms());
        self.locks.tick(&self.machine.transactions, has_old_intent);

        // A read that may be stale needs keys that have been quiet for longer.
        let interval_us = SAMPLE_INTERVAL_US + config.replica_staleness_max.as_micros() as u64 / 2;
        self.version_ages.record(self.machine.applied.0, now().0, interval_us);
    }

    /// See `Request::quiet_ms`. The request must have been evaluated at `now_ms`, so that none of its keys is
    /// spilled.
    pub(super) fn is_quiet_for(&self, request: &Request, store: &Store, now_ms: u64) -> bool {
        let mut latest = 0;
        request.task.for_each_key(|key| {
            let slot = slots::slot(key);
            latest = latest.max(match store.peek_unspilled(slot, key) {
                Some(found) if is_expired(found.expires_at_ms, now_ms) => u64::MAX,
                Some(found) => found.version,
                None => self.machine.delete_watermarks.get(&slot).copied().unwrap_or(0),
            });
        });
        latest == 0
            || u64::from(request.quiet_ms) * 1000 < self.version_ages.age_us(latest, now().0)
    }

    /// Returns `None` if the shard has no intents.
    pub(crate) fn wait_for_intents(&mut self) -> Option<Wait> {
        self.unmet(Need::NoIntents).map(|need| self.locks.wait(need))
    }

    /// Returns `None` if the leader may evaluate the request now.
    pub(super) fn wait_for_locks(
        &mut self,
        request: &Request,
        store: &Store,
        wait_count: u32,
        context: &NodeContext,
    ) -> Option<Wait> {
        match &request.task {
            Task::Step(step) => self.begin_step(step, store, wait_count, context),
            _ => self.wait(self.need_of(request)?, wait_count),
        }
    }

    /// Returns an unmet need of the keys that a request names.
    pub(super) fn need_of(&self, request: &Request) -> Option<Need> {
        if self.locks.is_idle(&self.machine.transactions) {
            return None;
        } else if covers_all_keys(&request.task) {
            // A split changes nothing that a client can see.
            let must_pause =
                request.request_id.is_some() && !matches!(request.task, Task::InRange(_));
            return self
                .unmet(Need::NoPause)
                .filter(|_| must_pause)
                .or(self.unmet(Need::NoIntents));
        }
        let mut need = None;
        request.task.for_each_key(|key| need = need.or_else(|| self.need_of_key(request, key)));
        need
    }

    /// Like `wait_for_locks`, for the keys that a script has accessed.
    pub(super) fn wait_for_accessed_keys(
        &mut self,
        request: &Request,
        wait_count: u32,
        result: &Evaluated,
    ) -> Option<Wait> {
        let is_transaction = matches!(request.task, Task::Transaction(_));
        if !is_transaction || self.locks.is_idle(&self.machine.transactions) {
            return None;
        }
        self.wait(result.keys().find_map(|key| self.need_of_key(request, key))?, wait_count)
    }

    /// Several contended hash slots may never be free together. So a request that has waited a few times
    /// waits until the shard has no intents instead, and then disregards reservations.
    fn wait(&mut self, need: Need, wait_count: u32) -> Option<Wait> {
        Probe::LockAwaited.reach();
        if matches!(need, Need::Write(_) | Need::NoPause) && self.unmet(Need::NoPause).is_some() {
            return Some(self.locks.wait(Need::NoPause));
        }

        Probe::IntentsDrained.reach_if(|| WAIT_COUNT_MAX <= wait_count);
        match wait_count < WAIT_COUNT_MAX || self.locks.has_old_intent() {
            true => Some(self.locks.wait(need)),
            false => self.wait_for_intents(),
        }
    }

    /// `Prepare` and `Decide` never wait for a lock, so no holder of a lock waits for another.
    fn begin_step(
        &mut self,
        Step { id, action }: &Step,
        store: &Store,
        wait_count: u32,
        context: &NodeContext,
    ) -> Option<Wait> {
        let applied = &self.machine.transactions;
        let timeout_us = lock_timeout(context.config().request_timeout).as_micros() as u64;
        let unapplied = match action.as_ref()? {
            Action::Read(read) => {
                let slots = || read.keys.iter().map(|key| slots::slot(key));
                let reserve = || {
                    let age_ms = read.begun_ms.map_or(0, |ms| context.wall_ms().saturating_sub(ms));
                    let displaces_us =
                        (now().0 + DISPLACING_AGE_US).saturating_sub(age_ms.saturating_mul(1000));
                    let reservation =
                        Reservation { holder: *id, displaces_us, until_us: now().0 + timeout_us };
                    self.locks.reserve(applied, reservation, slots().collect())
                };
                if let Some(need) = read.reserves.then(reserve).flatten() {
                    return Some(self.locks.wait(need));
                }
                let mut foreign = slots().filter(|slot| !self.locks.has_read_block(*id, *slot));
                if let Some(need) = foreign.find_map(|slot| self.unmet(Need::Read(slot))) {
                    return self.wait(need, wait_count);
                }
                // A coordinator that wants no values reads its keys with ordinary commands, which must not wait.
                if read.reserves && read.value_bytes_max != 0 {
                    for (key, slot) in read.keys.iter().zip(slots()) {
                        if store.value_type(slot, key).has_timer() {
                            self.locks.block_reads(*id, slot);
                        }
                    }
                }
                // A transaction that changes nothing must not precede a fill whose lease it should end.
                let awaited = read.keys.iter().filter(|_| read.reserves || read.ends_leases);
                awaited.filter_map(|key| self.proposals.overlay().last_token_change(key)).max()
            }
            Action::Pause(()) => {
                if let Some(need) = self.locks.pause(*id, now().0 + timeout_us) {
                    return Some(self.locks.wait(need));
                } else if let Some(wait) = self.wait_for_intents() {
                    return Some(wait);
                }
                let decision =
                    self.locks.last_proposed(|it| matches!(it.event, Some(Event::Decided(_))));
                self.has_unapplied_writes().then(|| self.last_proposed()).or(decision)
            }
            Action::Release(()) => {
                self.locks.release(applied, *id);
                None
            }
            Action::Decide(_) => {
                let is_fence = |it: &Record| matches!(it.event, Some(Event::Fenced(_)));
                self.locks.last_proposed(|it| it.id == *id || is_fence(it))
            }
            // A fence also aborts other transactions, but none whose decision precedes it.
            Action::Prepare(_) | Action::Finish(_) | Action::Resolve(_) => {
                self.locks.last_proposed(|it| it.id == *id)
            }
            Action::Forget(_) | Action::Describe(()) | Action::Stage(_) | Action::Extend(_) => None,
        };
        unapplied.map(|index| self.proposals.wait_for(index))
    }

    fn need_of_key(&self, request: &Request, key: &[u8]) -> Option<Need> {
        let slot = slots::slot(key);
        self.unmet(if request.request_id.is_some() { Need::Write(slot) } else { Need::Read(slot) })
    }

    pub(super) fn unmet(&self, need: Need) -> Option<Need> {
        (!self.locks.allows(&self.machine.transactions, need)).then_some(need)
    }
}

fn covers_all_keys(task: &Task) -> bool {
    match task {
        Task::Command(owned) => owned.borrowed().over_all_keys().is_some(),
        Task::Transaction(transaction) => transaction.covers_all_keys(),
        Task::FlushDb { .. } => true,
        Task::InRange(task) => {
            matches!(**task, RangeTask::Read { .. } | RangeTask::Flush(_) | RangeTask::Freeze(_))
        }
        _ => false,
    }
}
