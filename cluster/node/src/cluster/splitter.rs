//! Splits key ranges. The leader of a range moves its last keys to the new range, a chunk at a time:
//!
//! | step | in | afterwards the chunk is |
//! | --- | --- | --- |
//! | freeze | the source | readable there |
//! | ingest | the new range | readable in both |
//! | release | the source | readable in the new range |
//! | activate | the new range | writable there |
//!
//! **Invariant.** Each step is one log entry, and the bounds of the two ranges determine the next. Any
//! node can therefore continue a split, and a repeated or late step changes nothing.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{
    Boundary, KeyRange, RANGE_COUNT_MAX, SPLIT_KEY_SIZE_MAX, ShardId,
};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};

use crate::cluster::Admin;
use crate::context::group_of;
use crate::placement::Placement;
use crate::protocol_events::stall_at;
use crate::replication::Groups;
use crate::router::GroupClient;
use crate::storage::{Quota, Storage};
use crate::task::WriteClass;
use crate::task::range::{RangeState, RangeTask};

/// The pause after a failed step, during which a chunk may be frozen.
const STEP_PAUSE: Duration = Duration::from_millis(100);
/// The pause before another attempt to begin the split of a range.
const BEGIN_PAUSE: Duration = Duration::from_secs(10);
/// Number of keys that the search for a split key visits without yielding.
const KEYS_PER_YIELD: usize = 16 * 1024;

type Result<T> = std::result::Result<T, RequestError>;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Splitter {
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    admin: Rc<Admin>,
    /// The ranges for which a task runs: a large one, or one that is being filled.
    running: RefCell<BTreeSet<ShardId>>,
}

impl Splitter {
    pub(crate) fn new(
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
        admin: &Rc<Admin>,
    ) -> Rc<Splitter> {
        Rc::new(Splitter {
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            admin: Rc::clone(admin),
            running: RefCell::default(),
        })
    }

    /// Begins or continues the splits of the ranges that this node leads.
    pub(crate) fn tick(self: &Rc<Self>) {
        for entry in self.placement.map().catalog().keyspaces() {
            let id = |shard| ShardId { keyspace: entry.id, shard };
            if let Some((shard, KeyRange { start, source: Some(source), .. })) =
                entry.filling_range()
            {
                let source = id(*source);
                let new = id(shard);
                let start = Boundary::Before(start.clone());
                if self.leads(source) {
                    self.start(new, STEP_PAUSE, async move |this| {
                        this.fill(source, new, start).await
                    });
                }
            } else if entry.split_size != 0 && entry.shards.len() < RANGE_COUNT_MAX {
                let size_max = entry.split_size;
                let count = entry.shards.len();
                for range in entry.ranges().map(|(shard, _)| id(shard)).filter(|it| self.leads(*it))
                {
                    if size_max < self.storage.store_of(group_of(range)).ordered_data_bytes() {
                        self.start(range, BEGIN_PAUSE, async move |this| {
                            this.begin(range, count).await
                        });
                    }
                }
            }
        }
    }

    /// Asks the leader of a range for its state.
    pub(crate) async fn describe(&self, range: ShardId) -> Result<RangeState> {
        let reply = self.client.try_call(group_of(range), RangeTask::Describe.into()).await?;
        RangeState::decode(&reply).ok_or_else(invalid_reply)
    }

    fn start(
        self: &Rc<Self>,
        range: ShardId,
        pause: Duration,
        work: impl AsyncFnOnce(&Splitter) -> Result<()> + 'static,
    ) {
        if self.running.borrow_mut().insert(range) {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                if let Err(error) = work(&this).await {
                    tracing::debug!(%error, ?range, "cannot split a range now");
                    runtime::sleep(pause).await;
                }
                this.running.borrow_mut().remove(&range);
            }));
        }
    }

    /// Adds a range for the upper half of the keys, unless the keyspace no longer has `count` ranges.
    async fn begin(&self, range: ShardId, count: usize) -> Result<()> {
        self.check_space()?;
        // A new leader may not have applied the last split yet.
        let state = self.describe(range).await?;
        let size_max = self.placement.map().catalog().get(range.keyspace).map(|it| it.split_size);
        if Some(state.bytes) <= size_max {
            return Ok(());
        }
        let key = self
            .find_split_key(range)
            .await
            .ok_or_else(|| ErrorKind::Rejected.error("no key can begin a range"))?;
        self.admin.split_if_unchanged(range.keyspace, count, &key).await
    }

    /// Returns the possible split key that is closest to the median.
    async fn find_split_key(&self, range: ShardId) -> Option<Bytes> {
        let middle = self.storage.store_of(group_of(range)).len() / 2;
        let mut previous = Vec::new();
        let mut best = Vec::new();
        let mut count = 0_usize;
        let mut best_distance = usize::MAX;
        loop {
            let resume = previous.clone();
            let before = count;
            let start = if count == 0 { Bound::Unbounded } else { Bound::Excluded(&resume[..]) };
            let visit = |_, key: &[u8]| {
                if best_distance < count.abs_diff(middle) || count == before + KEYS_PER_YIELD {
                    return ControlFlow::Break(());
                } else if let Some(separator) = separator(&previous, key).filter(|_| count != 0) {
                    separator.clone_into(&mut best);
                    best_distance = count.abs_diff(middle);
                }
                key.clone_into(&mut previous);
                count += 1;
                ControlFlow::Continue(())
            };
            self.leads(range).then(|| self.storage.store_of(group_of(range)))?.walk_range(
                (start, Bound::Unbounded),
                false,
                visit,
            );
            if count < before + KEYS_PER_YIELD {
                return (!best.is_empty()).then(|| best.into());
            }
            runtime::yield_now().await;
        }
    }

    /// Moves the keys from `start` on, for as long as this node leads the source.
    async fn fill(&self, source: ShardId, new: ShardId, start: Boundary) -> Result<()> {
        while self.leads(source) {
            let to = self.describe(new).await?.bounds;
            let RangeState { bounds: from, time_ms, .. } = self.describe(source).await?;
            let (range, step) = if to.writable.start <= start {
                return self.admin.finish_split(new).await;
            } else if from.held.end < to.writable.start {
                (new, RangeTask::Activate { start: from.held.end.max(start.clone()), time_ms })
            } else if to.held.start < from.held.end {
                (source, RangeTask::Release(to.held.start))
            } else if from.writable.end < to.held.start {
                let reply =
                    self.client.try_call(group_of(source), RangeTask::Export.into()).await?;
                match RangeTask::from_reply(reply).ok_or_else(invalid_reply)? {
                    // Another node has finished this split, and the source has begun its next.
                    RangeTask::Ingest { interval, .. } if interval.start < start => continue,
                    ingest => (new, ingest),
                }
            } else {
                self.check_space()?;
                (source, RangeTask::Freeze(start.clone()))
            };
            stall_at(Probe::StepPlanned).await;
            self.client.write(group_of(range), step.into(), WriteClass::Put).await.into_result()?;
        }
        Ok(())
    }

    fn check_space(&self) -> Result<()> {
        self.quota
            .has_space_for_put()
            .then_some(())
            .ok_or_else(|| ErrorKind::Busy.error("the disk is full"))
    }

    fn leads(&self, range: ShardId) -> bool {
        self.groups.get(group_of(range)).is_leader()
    }
}

/// Returns the shortest split key between two adjacent keys. Keys that are equal up to the end of a hash
/// tag are not separated, because transactions rely on their being together.
fn separator<'a>(previous: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let common = previous.iter().zip(key).take_while(|(one, other)| one == other).count();
    let mut after_brace = key[..common].iter().skip_while(|byte| **byte != b'{');
    let has_same_tag = after_brace.position(|byte| *byte == b'}').is_some_and(|at| 1 < at);
    key.get(..=common).filter(|_| !has_same_tag && common < SPLIT_KEY_SIZE_MAX)
}

fn invalid_reply() -> RequestError {
    ErrorKind::InvalidPeerReply.error("an invalid reply from a key range")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_split_key_is_short_and_keeps_a_hash_tag_together() {
        for (previous, key, wanted) in [
            ("user:199", "user:200", Some("user:2")),
            ("a", "abc", Some("ab")),
            ("u{1}z", "u{2}a", Some("u{2")),
            ("u{1}a", "u{1}b", None),
            ("u{}a", "u{}b", Some("u{}b")),
        ] {
            assert_eq!(
                super::separator(previous.as_bytes(), key.as_bytes()),
                wanted.map(str::as_bytes)
            );
        }
    }
}
