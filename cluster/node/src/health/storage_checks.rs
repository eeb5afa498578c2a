//! Checks this node's disk and memory.

use std::cell::Cell;
use std::rc::Rc;

use crate::api::NodeStatus;
use crate::context::DEFAULT_ID;
use crate::context::NodeContext;
use crate::diagnostics::conditions::{ConditionKind, Finding};
use crate::maintenance::Scrubber;
use crate::recovery::LogRepair;
use crate::replication::Groups;
use crate::storage::{Quota, Storage};

/// A condition lasts at least this long after a refused write. Near a limit, the node alternates
/// between accepting and refusing writes, and that is one condition.
const REFUSAL_HOLD_US: u64 = 2_000_000;

/// An append that is not durable after this long counts as stalled.
const FLUSH_US_MAX: u64 = 2_000_000;

/// The checks of this node's disk and memory.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct StorageChecks {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    scrubber: Rc<Scrubber>,
    log_repair: Rc<LogRepair>,
    disk_refusals: RefusalCounter,
    memory_refusals: RefusalCounter,
    /// Whether the previous check found the memory full.
    was_memory_full: Cell<bool>,
}

/// Observes a counter of refused writes.
#[derive(Default)]
struct RefusalCounter {
    count: Cell<u64>,
    recent_until_us: Cell<u64>,
}

impl StorageChecks {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        scrubber: &Rc<Scrubber>,
        log_repair: &Rc<LogRepair>,
    ) -> StorageChecks {
        StorageChecks {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            scrubber: Rc::clone(scrubber),
            log_repair: Rc::clone(log_repair),
            disk_refusals: RefusalCounter::default(),
            memory_refusals: RefusalCounter::default(),
            was_memory_full: Cell::default(),
        }
    }

    pub(super) fn check(&self, now_us: u64) -> impl Iterator<Item = Finding> {
        let mut status = NodeStatus::default();
        self.quota.report(&mut status);
        let findings = [
            self.check_space(self.disk_refusals.has_grown(now_us, status.full_refusals)),
            self.check_memory(self.memory_refusals.has_grown(now_us, status.memory_refusals)),
            self.check_flushes(now_us),
            self.check_damage(),
        ];
        findings.into_iter().flatten()
    }

    /// A follower refuses no client, so lack of space alone is also a finding.
    fn check_space(&self, has_refused: bool) -> Option<Finding> {
        if !has_refused && (self.quota.has_space_for_put() || self.is_making_room()) {
            return None;
        }
        let config = self.context.config();
        let name = &config.name;
        let used = self.storage.engine().status().segment_bytes;
        let (limit, remedy) = match self.storage.engine().size_max() {
            0 => (String::new(), "add disk space"),
            max => (format!(" of {max} (`storage.disk_bytes_max`)"), "raise the limit"),
        };
        let message = format!(
            "the disk of `{name}` is full and writes are refused: the log takes {used} \
             bytes{limit}; delete keys, or {remedy}"
        );
        let finding = Finding::new(ConditionKind::DiskFull, message);
        Some(if has_refused { finding.immediate() } else { finding })
    }

    /// Returns whether eviction can still free space. Writes then only wait.
    fn is_making_room(&self) -> bool {
        !self.quota.eviction().is_exhausted()
            && !self.storage.engine().is_device_too_small()
            && self.storage.cached_bytes() != 0
    }

    /// The condition begins with a refused write, and lasts until the keys fit in the budget.
    fn check_memory(&self, has_refused: bool) -> Option<Finding> {
        let ids = self.context.keyspaces().into_iter().map(|it| it.keyspace).chain([DEFAULT_ID]);
        let (keyspace, (used, max)) = ids
            .map(|id| (id, self.storage.memory_use(id)))
            .max_by_key(|(id, (used, max))| (used.saturating_sub(*max), std::cmp::Reverse(*id)))?;
        let is_full = has_refused || self.was_memory_full.get() && max < used;
        self.was_memory_full.set(is_full);
        is_full.then(|| {
            let message = format!(
                "the memory of `{}` is full and writes are refused: the keys of `{}` use {used} \
                 bytes of {max} ({}); delete keys, or raise the limit",
                self.context.config().name,
                self.context.keyspace_name(keyspace),
                self.context.budget_setting(keyspace, max),
            );
            Finding::new(ConditionKind::MemoryFull, message).immediate()
        })
    }

    fn check_flushes(&self, now_us: u64) -> Option<Finding> {
        let waited_us = now_us.saturating_sub(self.groups.oldest_unflushed()?.0);
        (FLUSH_US_MAX < waited_us).then(|| {
            let message = format!(
                "the disk of `{}` has not completed a write for {} s: check the device",
                self.context.config().name,
                waited_us / 1_000_000
            );
            Finding::new(ConditionKind::DiskStalled, message)
        })
    }

    fn check_damage(&self) -> Option<Finding> {
        let groups = self.log_repair.repair_count();
        let values = self.scrubber.status().left;
        (groups != 0 || values != 0).then(|| {
// A crash during the installation of a snapshot also discards entries.
let when = if values == 0 { " if its log reports corruption" } else { "" };
            let message = format!(
                "`{}` waits for intact copies of its data (replicas that cannot vote: {groups}; \
                 corrupt values: {values}): keep the other nodes running, and check the device{when}",
                self.context.config().name
            );
            Finding::new(ConditionKind::DataDamaged, message)
        })
    }
}

impl RefusalCounter {
    /// Records the counter's value. Returns whether it has grown within `REFUSAL_HOLD_US`.
    fn has_grown(&self, now_us: u64, count: u64) -> bool {
        if self.count.replace(count) != count {
            self.recent_until_us.set(now_us + REFUSAL_HOLD_US);
        }
        now_us < self.recent_until_us.get()
    }
}
