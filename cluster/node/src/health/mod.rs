//! Finds the states that need an operator, from this node's own state and its peers' reports.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `cluster_checks` | members, quorum and leaders |
//! | `clock_checks` | wall clocks and the shards' time |
//! | `storage_checks` | this node's disk and memory |
//! | `leaders` | the exchange of leaderships, so that every node knows the leader of every shard |
//! | `settings` | the exchange and comparison of settings |
//! | `peer_health` | the peers' conditions, and the voters that lag |
//! | `report_gossip`, `report_table` | how these reports travel in a sparse cluster |
//! | `summaries` | the latest summary of each peer's load |
//!
//! **Invariant.** This module only observes. Neither consensus nor request routing depends on it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_runtime as runtime;

use crate::diagnostics::conditions::{Condition, ConditionKind, ConditionTracker, Finding};

pub(crate) use self::clock_checks::ClockChecks;
pub(crate) use self::cluster_checks::ClusterChecks;
pub(crate) use self::leaders::LeaderReports;
pub(crate) use self::peer_health::{PeerHealth, configured_hosts};
pub(crate) use self::redis_offer::{Failover, RedisOffer};
pub(crate) use self::report_gossip::ReportGossip;
pub(crate) use self::settings::SettingsReports;
pub(crate) use self::storage_checks::StorageChecks;
pub(crate) use self::summaries::Summaries;

mod clock_checks;
mod cluster_checks;
mod leaders;
mod peer_health;
mod redis_offer;
mod report_gossip;
mod report_table;
mod settings;
mod storage_checks;
mod summaries;

/// The interval between two periodic checks.
const CHECK_INTERVAL_US: u64 = 250_000;

/// The interval at which a node repeats its reports to its peers.
const REPORT_INTERVAL_US: u64 = 1_000_000;

/// A peer's report is discarded at this age.
pub(crate) const REPORT_AGE_US_MAX: u64 = 3 * REPORT_INTERVAL_US;

/// Runs all checks and keeps the active conditions.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Health {
    cluster: ClusterChecks,
    clocks: ClockChecks,
    storage: StorageChecks,
    settings: Rc<SettingsReports>,
    certificate_finding: RefCell<Option<Finding>>,
    tracker: RefCell<ConditionTracker>,
    next_check_us: Cell<u64>,
}

impl Health {
    pub(crate) fn new(
        cluster: ClusterChecks,
        clocks: ClockChecks,
        storage: StorageChecks,
        settings: &Rc<SettingsReports>,
    ) -> Rc<Health> {
        Rc::new(Health {
            cluster,
            clocks,
            storage,
            settings: Rc::clone(settings),
            certificate_finding: RefCell::default(),
            tracker: RefCell::default(),
            next_check_us: Cell::default(),
        })
    }

    /// Sends the report and runs the checks, if they are due.
    pub(crate) fn tick(&self) {
        let now_us = runtime::clock::monotonic_us();
        self.settings.tick(|| self.tracker.borrow().active(now_us));
        if self.next_check_us.get() <= now_us {
            self.check(now_us);
        }
    }

    /// Runs the checks and returns the active conditions.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let now_us = runtime::clock::monotonic_us();
        self.check(now_us);
        self.tracker.borrow().active(now_us)
    }

    pub(crate) fn set_certificate_warnings(&self, warnings: &[String]) {
        let finding = Finding::new(ConditionKind::CertificateExpiring, warnings.join("; "));
        self.certificate_finding.replace((!warnings.is_empty()).then(|| finding.immediate()));
    }

    pub(crate) fn cluster(&self) -> &ClusterChecks {
        &self.cluster
    }

    /// Returns whether this node's disk or memory is full, stalled or damaged.
    pub(crate) fn has_storage_fault(&self) -> bool {
        self.storage.check(runtime::clock::monotonic_us()).next().is_some()
    }

    fn check(&self, now_us: u64) {
        self.next_check_us.set(now_us + CHECK_INTERVAL_US);
        let mut findings = self.cluster.check(now_us);
        findings.extend(self.clocks.check());
        findings.extend(self.storage.check(now_us));
        findings.extend(self.settings.check(now_us));
        findings.extend(self.certificate_finding.borrow().clone());
        self.tracker.borrow_mut().update(now_us, findings);
    }
}

/// Returns when the next periodic report is due. All reports are due at the same times, so that an
/// otherwise idle link is silent for long enough in between to send its keepalive `Hello`.
fn next_report_us(now_us: u64) -> u64 {
    (now_us + 1).next_multiple_of(REPORT_INTERVAL_US)
}
