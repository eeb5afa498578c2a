//! Scrubbing: reads the log in the background to find corruption while other replicas still have
//! the affected data. `evenkeel_engine::scrub` detects corruption and `repair_value` repairs it.
//!
//! A scheduled pass is spread evenly over the configured interval, which keeps its load low. It
//! pauses between segments and not within one, because keys overwritten during a check can mask
//! lost keys. A pass requested by an operator is limited only by foreground reads and
//! `FAST_BYTES_PER_SECOND`. A segment in which a read failed is checked immediately.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::scrub::{Pass, SegmentCheck};
use evenkeel_engine::store::{Rank, Spilled};
use evenkeel_runtime as runtime;

use crate::api::ScrubStatus;
use crate::context::{NodeContext, Shards};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::replication::{RepairOutcome, ValueFetcher};
use crate::storage::{Hold, KeySpill, Storage};

/// Read rate limit for a requested pass and for suspect segments.
const FAST_BYTES_PER_SECOND: u64 = 128 * 1024 * 1024;

/// Read rate limit within a segment for a scheduled pass.
const SLOW_BYTES_PER_SECOND: u64 = 16 * 1024 * 1024;

/// Interval at which the repair of unrepaired values is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(600);

/// Maximum sleep, so that the task notices shutdown. Also the pause if scheduled passes are
/// disabled.
const SLEEP_MAX: Duration = Duration::from_secs(5);

/// Approximate number of keys examined between yields.
const KEYS_PER_YIELD: usize = 4_096;

/// After this many consecutive failed repairs in a segment, other replicas are no longer asked.
const CONSECUTIVE_FAILURES_MAX: u64 = 64;

/// Verifies the log in the background and repairs what is corrupt.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Scrubber {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    spill: Rc<KeySpill>,
    fetcher: Rc<ValueFetcher>,
    /// An operator has requested a pass that has not started yet.
    is_requested: Cell<bool>,
    /// When the repair of unrepaired values was last retried.
    retried_us: Cell<u64>,
    /// Segments with a torn tail, which look corrupt but have lost no data, each with its number of
    /// corrupt ranges.
    harmless: RefCell<BTreeMap<u32, u64>>,
    status: RefCell<ScrubStatus>,
}

/// The reason why `Scrubber::pause` returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WakeReason {
    Elapsed,
    Requested,
    Stopping,
}

impl Scrubber {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        spill: &Rc<KeySpill>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<Scrubber> {
        Rc::new(Scrubber {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            spill: Rc::clone(spill),
            fetcher: Rc::clone(fetcher),
            is_requested: Cell::default(),
            retried_us: Cell::default(),
            harmless: RefCell::default(),
            status: RefCell::default(),
        })
    }

    /// Requests an immediate pass. It is complete when `ScrubStatus::answered` reaches the current
    /// value of `ScrubStatus::asked`.
    pub(crate) fn request_pass(&self) {
        self.is_requested.set(true);
        self.storage.damage().wake_scrubber();
        self.update_status(|status| status.asked += 1);
    }

    /// Runs passes until the node stops.
    pub(crate) async fn run_scrub(self: Rc<Self>) {
        let interval = self.context.config().scrub_interval;
        // A random first delay staggers the nodes, and lets a node that is restarted daily still
        // scrub.
        let first_us = runtime::random_u64() % (interval.as_micros() as u64).max(1);
        let mut due_us = runtime::clock::monotonic_us() + first_us;
        while !self.context.is_stopping() {
            let remaining_us = due_us.saturating_sub(runtime::clock::monotonic_us());
            let pause =
                if interval.is_zero() { SLEEP_MAX } else { Duration::from_micros(remaining_us) };
            match self.pause(pause, true).await {
                WakeReason::Stopping => return,
                WakeReason::Elapsed if interval.is_zero() => continue,
                WakeReason::Elapsed | WakeReason::Requested => (),
            }
            due_us = runtime::clock::monotonic_us() + interval.as_micros() as u64;
            self.pass().await;
        }
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        ScrubStatus { left: self.storage.damage().unrepaired_count(), ..*self.status.borrow() }
    }

    /// Sleeps for `pause` and checks suspect segments in the meantime. If `is_interruptible`, a
    /// requested pass ends the sleep.
    async fn pause(&self, pause: Duration, is_interruptible: bool) -> WakeReason {
        let end_us = runtime::clock::monotonic_us() + pause.as_micros() as u64;
        loop {
            if self.context.is_stopping() {
                return WakeReason::Stopping;
            }
            if self.is_requested.get() && is_interruptible {
                return WakeReason::Requested;
            }
            let suspect = self.storage.damage().next_suspect();
            if let Some(segment) = suspect {
                self.check_suspect(segment).await;
                self.storage.damage().clear_suspect(segment);
                continue;
            }
            let now_us = runtime::clock::monotonic_us();
            if end_us <= now_us {
                return WakeReason::Elapsed;
            }
            self.retry(now_us);
            self.harmless.borrow_mut().retain(|id, _| self.storage.engine().has_segment(*id));
            let wait = Duration::from_micros(end_us - now_us).min(SLEEP_MAX);
            runtime::either(runtime::sleep(wait), self.storage.damage().woken()).await;
        }
    }

    /// Periodically retries unrepaired values, because a replica that has them may be back.
    fn retry(&self, now_us: u64) {
        if self.storage.damage().unrepaired_count() == 0 {
            self.retried_us.set(now_us);
        } else if self.retried_us.get() + RETRY_PAUSE.as_micros() as u64 <= now_us {
            self.retried_us.set(now_us);
            self.storage.damage().retry_unrepaired();
        }
    }

    /// Checks the whole log once. A scheduled pass is aborted when an operator requests one.
    async fn pass(&self) {
        let is_fast = self.is_requested.replace(false);
        let request_count = self.status.borrow().asked;
        let mut pass = Pass::begin(&self.storage.engine(), self.storage.all_stores());
        let bytes = pass.bytes_left(&self.storage.engine());
        self.update_status(|status| {
            status.is_running = true;
            (status.bytes_read, status.bytes) = (0, bytes);
        });

        let mut bytes_read = 0;
        let started_us = runtime::clock::monotonic_us();
        loop {
            let next = pass.next(&self.storage.engine(), self.storage.all_stores());
            let Some(mut check) = next else { break };
            let rate = if is_fast { FAST_BYTES_PER_SECOND } else { SLOW_BYTES_PER_SECOND };
            while let Some(size) = self.check_next_piece(&mut check).await {
                self.update_status(|status| status.bytes_read += size);
                bytes_read += size;
                runtime::sleep(Duration::from_micros(size * 1_000_000 / rate)).await;
            }
            if pass.finish_segment(&self.storage.engine(), &check) {
                self.skip_in_replay();
            }
            self.repair_segment(&check).await;
            self.storage.checkpoint_relocations().await;

            let due_us =
                if is_fast { 0 } else { started_us + self.paced_duration_us(bytes_read, bytes) };
            let pause_us = due_us.saturating_sub(runtime::clock::monotonic_us());
            if self.pause(Duration::from_micros(pause_us), !is_fast).await != WakeReason::Elapsed {
                return; // A requested pass restarts from the beginning at the fast rate.
            }
        }

        if pass.is_tail_missing(&self.storage.engine()) {
            self.skip_in_replay();
        }
        self.storage.checkpoint_relocations().await;
        self.storage.engine_mut().renew_superblock();
        self.update_status(|status| {
            status.is_running = false;
            status.passes += 1;
            status.ended_ms = runtime::clock::wall_ms();
            status.answered = request_count;
        });
    }

    /// Returns the time that `size` of a pass's `bytes` should take when spread over the interval.
    fn paced_duration_us(&self, size: u64, bytes: u64) -> u64 {
        let interval_us = self.context.config().scrub_interval.as_micros();
        (interval_us * u128::from(size) / u128::from(bytes.max(size).max(1))) as u64
    }

    /// Requests a checkpoint so that replay starts after a corrupt range.
    fn skip_in_replay(&self) {
        tracing::info!(
            "the log has a corrupt or torn range that a restart would replay; taking a checkpoint \
             to skip it"
        );
        self.update_status(|status| status.repair_checkpoints += 1);
        self.storage.note_relocation();
    }

    fn update_status(&self, change: impl FnOnce(&mut ScrubStatus)) {
        change(&mut self.status.borrow_mut());
    }

    async fn check_suspect(&self, segment: u32) {
        let check = SegmentCheck::begin(&self.storage.engine(), segment);
        let is_needed = self.storage.holds_live_bytes(segment);
        let Some(mut check) = check.filter(|_| is_needed || self.segment_exists(segment)) else {
            self.storage.damage().set_unrepaired(segment, 0);
            return;
        };
        while let Some(size) = self.check_next_piece(&mut check).await {
            runtime::sleep(Duration::from_micros(size * 1_000_000 / FAST_BYTES_PER_SECOND)).await;
        }
        self.repair_segment(&check).await;
        self.storage.checkpoint_relocations().await;
    }

    fn segment_exists(&self, segment: u32) -> bool {
        self.storage.engine().segments().any(|(number, _)| number == segment)
    }

    /// Checks the next piece of a segment and returns its size. Returns `None` at the end of the
    /// segment, if the segment was freed, or on shutdown.
    async fn check_next_piece(&self, check: &mut SegmentCheck) -> Option<u64> {
        let offset = check.next()?;
        if self.storage.engine().durable_end(check.segment()) <= offset || self.context.is_closing()
        {
            return None;
        }
        let piece = self.storage.begin_scan(check.segment(), offset).await.ok()?;
        check.add_piece_with(&piece, |record, location| {
            let store = self.storage.store_of(record.stream);
            let slots = self.context.slots_of(record.stream);
            evenkeel_engine::scrub::live_in(&store, record, location, &slots, slots::slot)
        });
        Some(piece.size() as u64)
    }

    /// Repairs the values and pages that a finished check found missing.
    async fn repair_segment(&self, check: &SegmentCheck) {
        let segment = check.segment();
        let is_known_harmless = {
            let store = self.storage.all_stores();
            let harmless = self.harmless.borrow();
            harmless.get(&segment) == Some(&check.damaged()) && !check.has_missing_records(store)
        };
        if check.next().is_some()
            || is_known_harmless
            || !check.is_suspect(self.storage.all_stores())
        {
            self.storage.damage().set_unrepaired(segment, 0);
            return;
        }

        let stores = self.storage.stores();
        let replace = |id| stores.get_mut(id).replace_pages(segment, |page| check.has(page));
        let pages: usize = stores.ids().map(replace).sum();

        let mut intact = 0;
        let mut repaired = 0;
        let mut unrepaired = 0;
        for id in stores.ids().filter(|id| stores.get(*id).live().contains_key(&segment)) {
            let shards = id
                .range
                .map_or(self.context.shards(id.keyspace), |it| Shards::one_range(id.keyspace, it));
            let Some(counts) = self.repair_values(shards, check).await else {
                return;
            };
            (intact, repaired, unrepaired) =
                (intact + counts.0, repaired + counts.1, unrepaired + counts.2);
        }

        if 0 < repaired + unrepaired {
            tracing::warn!(segment, repaired, unrepaired, "found damaged values in a segment");
        }
        let before = self.storage.damage().set_unrepaired(segment, unrepaired);
        self.update_status(|status| {
            status.damaged += (repaired + unrepaired).saturating_sub(before);
            status.repaired += repaired;
        });
        if pages != 0 {
            self.storage.note_relocation();
        }

        let is_harmless = pages == 0 && intact + repaired + unrepaired == 0;
        if is_harmless {
            self.harmless.borrow_mut().insert(segment, check.damaged());
        }
        if check.breaks_replay(&self.storage.engine()) || !is_harmless {
            self.storage.engine_mut().exclude_from_replay(segment);
        }
        if check.breaks_replay(&self.storage.engine()) {
            self.skip_in_replay();
        }
    }

    /// Repairs the values of a keyspace that the check did not find. Returns the numbers of intact, repaired and
    /// unrepaired values, or `None` if the node is stopping.
    async fn repair_values(&self, shards: Shards, check: &SegmentCheck) -> Option<(u64, u64, u64)> {
        let mut intact = 0;
        let mut repaired = 0;
        let mut unrepaired = 0;
        let mut keys = 0;
        let mut consecutive_failures = 0;
        let mut next = (0, Rank::default());
        let mut hold = Hold::default();
        while next.0 < SLOT_COUNT {
            let found = {
                let store = self.storage.stores().get(shards.store());
                keys += store.len_in(next.0);
                let count =
                    if buggify_at(BuggifyPoint::KeyByKey, "scrub") { 1 } else { KEYS_PER_YIELD };
                check.lost_in(&store, next, count)
            };
            let (lost, resume) = match found {
                Ok(found) => found,
                Err(Spilled { slot, .. }) => {
                    drop(std::mem::take(&mut hold));
                    self.spill.reload_bucket(shards.group_of(slot), slot, &mut hold).await?;
                    continue;
                }
            };
            next = resume.map_or((next.0 + 1, Rank::default()), |rank| (next.0, rank));
            for lost in lost {
                if self.context.is_stopping() {
                    return None;
                }

                match self
                    .fetcher
                    .repair_value(
                        shards.group_of(lost.slot),
                        &lost,
                        consecutive_failures < CONSECUTIVE_FAILURES_MAX,
                    )
                    .await
                {
                    RepairOutcome::Intact => intact += 1,
                    RepairOutcome::Repaired => {
                        repaired += 1;
                        consecutive_failures = 0;
                    }
                    RepairOutcome::Unrepaired => {
                        unrepaired += 1;
                        consecutive_failures += 1;
                    }
                }
            }
            if KEYS_PER_YIELD <= keys {
                keys = 0;
                runtime::yield_now().await;
            }
        }
        Some((intact, repaired, unrepaired))
    }
}
