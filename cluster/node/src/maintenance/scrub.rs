//! Reading what nobody has asked for in a long time, so that damage is found while others still have
//! what it took; see `evenkeel_engine::scrub` for how it is found, and `repair_value` for what is done then.
//!
//! A pass goes through the whole log, a piece at a time, evenly spread over the interval that the
//! configuration names: at any size it is a murmur. One segment is read without a pause, since what dies in
//! it meanwhile may hide what is lost. When an operator asks for a pass, it is as quick as foreground reads
//! and `FAST_BYTES_PER_SECOND` leave it. A segment in which somebody meets damage is looked at out of turn.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::scrub::{Pass, SegmentCheck};
use evenkeel_engine::store::{Rank, Spilled};
use evenkeel_runtime as runtime;

use crate::api::ScrubStatus;
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::replication::{RepairOutcome, ValueFetcher};
use crate::storage::{Hold, KeySpill, Storage};

/// What is read at most when somebody waits for it.
const FAST_BYTES_PER_SECOND: u64 = 128 * 1024 * 1024;

/// What is read at most of a segment when nobody does.
const SLOW_BYTES_PER_SECOND: u64 = 16 * 1024 * 1024;

/// Values that nobody could give back are asked for again after this.
const RETRY_PAUSE: Duration = Duration::from_secs(600);

/// Without an interval, and to notice that the node is stopping.
const IDLE: Duration = Duration::from_secs(5);

/// So many keys are gone through at a time, or a single hash slot's.
const KEYS_PER_TURN: usize = 4_096;

/// After so many values of a segment in a row that nobody has, nobody is asked for the rest.
const LEFT_IN_A_ROW_MAX: u64 = 64;

/// Verifies the log in the background and repairs what is corrupt.
pub(crate) struct Scrubber {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    spill: Rc<KeySpill>,
    fetcher: Rc<ValueFetcher>,
    /// An operator has asked for a pass that has not begun.
    is_asked: Cell<bool>,
    /// When unrepaired values were last tried again.
    retried_us: Cell<u64>,
    /// Segments with a torn tail, which look corrupt but lack nothing, and the number of such ranges.
    harmless: RefCell<BTreeMap<u32, u64>>,
    status: RefCell<ScrubStatus>,
}

/// Why a pause is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rest {
    Over,
    Asked,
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
            is_asked: Cell::default(),
            retried_us: Cell::default(),
            harmless: RefCell::default(),
            status: RefCell::default(),
        })
    }

    /// Has a pass begun at once. It is over when `ScrubStatus::answered` is what `asked` is now.
    pub(crate) fn ask_for_scrub(&self) {
        self.is_asked.set(true);
        self.storage.damage().wake_scrubber();
        self.note_scrub(|status| status.asked += 1);
    }

    /// Runs for as long as the node.
    pub(crate) async fn run_scrub(self: Rc<Self>) {
        let interval = self.context.config().scrub_interval;
        // Not all nodes at once, and not never if each is started again every day.
        let first_us = runtime::random_u64() % (interval.as_micros() as u64).max(1);
        let mut due_us = runtime::clock::monotonic_us() + first_us;
        while !self.context.is_stopping() {
            let left_us = due_us.saturating_sub(runtime::clock::monotonic_us());
            let pause = if interval.is_zero() { IDLE } else { Duration::from_micros(left_us) };
            match self.rest(pause, true).await {
                Rest::Stopping => return,
                Rest::Over if interval.is_zero() => continue,
                Rest::Over | Rest::Asked => (),
            }
            due_us = runtime::clock::monotonic_us() + interval.as_micros() as u64;
            self.pass().await;
        }
    }

    /// Waits, and looks at suspects meanwhile.
    async fn rest(&self, pause: Duration, heeds_asks: bool) -> Rest {
        let end_us = runtime::clock::monotonic_us() + pause.as_micros() as u64;
        loop {
            if self.context.is_stopping() {
                return Rest::Stopping;
            }
            if self.is_asked.get() && heeds_asks {
                return Rest::Asked;
            }
            let suspect = self.storage.damage().next_suspect();
            if let Some(segment) = suspect {
                self.look_out_of_turn(segment).await;
                self.storage.damage().clear_suspect(segment);
                continue;
            }
            let now_us = runtime::clock::monotonic_us();
            if end_us <= now_us {
                return Rest::Over;
            }
            self.retry(now_us);
            let wait = Duration::from_micros(end_us - now_us).min(IDLE);
            runtime::either(runtime::sleep(wait), self.storage.damage().woken()).await;
        }
    }

    /// Others may have come back who have what was lost.
    fn retry(&self, now_us: u64) {
        if self.storage.damage().unrepaired_count() == 0 {
            self.retried_us.set(now_us);
        } else if self.retried_us.get() + RETRY_PAUSE.as_micros() as u64 <= now_us {
            self.retried_us.set(now_us);
            self.storage.damage().retry_unrepaired();
        }
    }

    /// Once through the log, unless it is slow and somebody asks for one meanwhile.
    async fn pass(&self) {
        let (is_fast, asked) = (self.is_asked.replace(false), self.status.borrow().asked);
        let mut pass = Pass::begin(&self.storage.engine(), &self.storage.store());
        let bytes = pass.bytes_left(&self.storage.engine());
        self.note_scrub(|status| {
            status.is_running = true;
            (status.bytes_read, status.bytes) = (0, bytes);
        });
        let there: BTreeSet<u32> =
            self.storage.engine().segments().map(|(there, _)| there).collect();
        self.harmless.borrow_mut().retain(|segment, _| there.contains(segment));
        let (mut bytes_read, begun_us) = (0, runtime::clock::monotonic_us());
        loop {
            let next = pass.next(&self.storage.engine(), &self.storage.store());
            let Some(mut look) = next else { break };
            let rate = if is_fast { FAST_BYTES_PER_SECOND } else { SLOW_BYTES_PER_SECOND };
            while let Some(size) = self.look_further(&mut look).await {
                self.note_scrub(|status| status.bytes_read += size);
                bytes_read += size;
                runtime::sleep(Duration::from_micros(size * 1_000_000 / rate)).await;
            }
            if pass.finish_segment(&self.storage.engine(), &look) {
                self.take_detour();
            }
            self.judge(&look).await;
            self.storage.checkpoint_relocations().await;
            let due_us = if is_fast { 0 } else { begun_us + self.share_us(bytes_read, bytes) };
            let pause_us = due_us.saturating_sub(runtime::clock::monotonic_us());
            if self.rest(Duration::from_micros(pause_us), !is_fast).await != Rest::Over {
                return; // The next pass begins from the start, and is quicker.
            }
        }
        if pass.is_tail_missing(&self.storage.engine()) {
            self.take_detour();
        }
        self.storage.checkpoint_relocations().await;
        self.storage.engine_mut().renew_superblock();
        self.note_scrub(|status| {
            status.is_running = false;
            status.passes += 1;
            status.ended_ms = runtime::clock::wall_ms();
            status.answered = asked;
        });
    }

    /// How long so much of a pass should take, evenly spread.
    fn share_us(&self, size: u64, bytes: u64) -> u64 {
        let interval_us = self.context.config().scrub_interval.as_micros();
        (interval_us * u128::from(size) / u128::from(bytes.max(size).max(1))) as u64
    }

    /// Replay should not come to something that is not as it was written.
    fn take_detour(&self) {
        tracing::info!(
            "a part of the log that a restart would read is not as it was written, for damage or a power \
             cut: a checkpoint passes it"
        );
        self.note_scrub(|status| status.detours += 1);
        self.storage.note_relocation();
    }

    fn note_scrub(&self, change: impl FnOnce(&mut ScrubStatus)) {
        change(&mut self.status.borrow_mut());
    }

    async fn look_out_of_turn(&self, segment: u32) {
        let look = SegmentCheck::begin(&self.storage.engine(), segment);
        let is_needed = self.storage.store().live().contains_key(&segment);
        let Some(mut look) = look.filter(|_| is_needed || self.is_there(segment)) else {
            self.storage.damage().set_unrepaired(segment, 0);
            return;
        };
        while let Some(size) = self.look_further(&mut look).await {
            runtime::sleep(Duration::from_micros(size * 1_000_000 / FAST_BYTES_PER_SECOND)).await;
        }
        self.judge(&look).await;
        self.storage.checkpoint_relocations().await;
    }

    fn is_there(&self, segment: u32) -> bool {
        self.storage.engine().segments().any(|(there, _)| there == segment)
    }

    /// Reads the next piece; how many bytes it has. `None`: there is none, or the segment has gone.
    async fn look_further(&self, look: &mut SegmentCheck) -> Option<u64> {
        let offset = look.next()?;
        if self.storage.engine().durable_end(look.segment()) <= offset || self.context.is_closing()
        {
            return None;
        }
        let piece = self.storage.begin_scan(look.segment(), offset).await.ok()?;
        let slots_of = |stream: u32| {
            let is_shard = stream != PLACEMENT_GROUP && stream < self.context.group_count();
            if is_shard { self.context.slots_of(stream) } else { 0..0 }
        };
        look.add_piece(&piece, &self.storage.store(), slots_of, slots::slot);
        Some(piece.size() as u64)
    }

    /// Gives what is missing another place.
    async fn judge(&self, look: &SegmentCheck) {
        let segment = look.segment();
        let is_known = {
            let (store, harmless) = (self.storage.store(), self.harmless.borrow());
            harmless.get(&segment) == Some(&look.damaged()) && !look.has_missing_records(&store)
        };
        if look.next().is_some() || is_known || !look.is_suspect(&self.storage.store()) {
            self.storage.damage().set_unrepaired(segment, 0);
            return;
        }
        let pages = self.storage.store_mut().replace_pages(segment, |page| look.has(page));
        let Some((sound, moved, left)) = self.mend_all(look).await else { return };
        if 0 < moved + left {
            tracing::warn!(segment, moved, left, "values of a segment were damaged");
        }
        let before = self.storage.damage().set_unrepaired(segment, left);
        self.note_scrub(|status| {
            status.damaged += (moved + left).saturating_sub(before);
            status.mended += moved;
        });
        if pages != 0 {
            self.storage.note_relocation();
        }
        let is_harmless = pages == 0 && sound + moved + left == 0;
        if is_harmless {
            self.harmless.borrow_mut().insert(segment, look.damaged());
        }
        if look.breaks_replay(&self.storage.engine()) || !is_harmless {
            self.storage.engine_mut().exclude_from_replay(segment);
        }
        if look.breaks_replay(&self.storage.engine()) {
            self.take_detour();
        }
    }

    /// Of the values that should be in a segment: how many need not be mended, were, and could not be.
    /// `None`: the node is stopping.
    async fn mend_all(&self, look: &SegmentCheck) -> Option<(u64, u64, u64)> {
        let (mut sound, mut moved, mut left, mut keys) = (0, 0, 0, 0);
        let mut left_in_a_row = 0;
        let (mut next, mut hold) = ((0, Rank::default()), Hold::default());
        while next.0 < SLOT_COUNT {
            let found = {
                let store = self.storage.store();
                keys += store.len_in(next.0);
                let count = if buggify(BuggifyPoint::KeyByKey) { 1 } else { KEYS_PER_TURN };
                look.lost_in(&store, next, count)
            };
            let (lost, rest) = match found {
                Ok(found) => found,
                Err(Spilled { slot, .. }) => {
                    drop(std::mem::take(&mut hold));
                    self.spill.reload_bucket(slot, &mut hold).await?;
                    continue;
                }
            };
            next = rest.map_or((next.0 + 1, Rank::default()), |rest| (next.0, rest));
            for lost in lost {
                if self.context.is_stopping() {
                    return None;
                }

                match self.fetcher.repair_value(&lost, left_in_a_row < LEFT_IN_A_ROW_MAX).await {
                    RepairOutcome::Sound => sound += 1,
                    RepairOutcome::Moved => {
                        moved += 1;
                        left_in_a_row = 0;
                    }
                    RepairOutcome::Left => {
                        left += 1;
                        left_in_a_row += 1;
                    }
                }
            }
            if KEYS_PER_TURN <= keys {
                keys = 0;
                runtime::yield_now().await;
            }
        }
        Some((sound, moved, left))
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        ScrubStatus { left: self.storage.damage().unrepaired_count(), ..*self.status.borrow() }
    }
}
