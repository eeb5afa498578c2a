//! Handles the requests to this node's replicas.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{Conflicts, KeyspaceId, ShardId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::version::{Sibling, Timestamp, VersionSet};
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::peer::multi_master::{
    Hashes, List, Merge, Operation, Request, Response, TypedOperation, Write,
};

use super::layout::Layout;
use super::replacement::Replaced;
use super::replica::{Replica, positions, yield_at};
use super::shard::Shard;
use super::typed::{Received, encode_for_read};
use super::{
    MultiMaster, Result, WRITTEN_BYTES_MAX, WRITTEN_COUNT_MAX, decode_vector, digest, encode_set,
    encode_vector, is_deleted, malformed,
};
use crate::diagnostics::buggify::batch_limit;
use crate::protocol_events::{VersionEvent, has_listener};
use crate::task::WriteClass;

/// Maximum number of keys in one listing.
pub(super) const LISTED_COUNT_MAX: u32 = 512;

impl MultiMaster {
    /// A node that is no longer a replica still serves its own requests, to hand its data over. To
    /// other nodes it shows only whether it still has keys.
    pub(super) async fn serve(
        self: &Rc<Self>,
        request: Request,
        typed: Option<TypedOperation>,
        is_remote: bool,
    ) -> Result<Response> {
        let keyspace = KeyspaceId(request.keyspace as u16);
        let id = ShardId { keyspace, shard: request.shard as u16 };
        let needs_member = is_remote && !matches!(request.operation, Some(Operation::Hashes(_)));
        let layout = Layout::of(&self.placement.map(), id).filter(|layout| {
            layout.generation == request.generation
                && (!needs_member || layout.is_member(self.context.replica()))
        });
        let replica = self.replica(keyspace);
        let Some((layout, replica)) = layout.zip(replica.filter(|it| it.is_loaded.get())) else {
            return Err(ErrorKind::TryAgain.error("a replica of the shard is not ready"));
        };

        let layout = layout.unfenced_if(request.is_unfenced);
        let shard = &replica.shards[usize::from(id.shard)];
        let actor = shard.stored().actor;
        let was_incomplete = shard.stored().is_incomplete;

        let response = match (request.operation, typed) {
            (Some(operation), _) => self.serve_basic(&replica, shard, &layout, operation).await,
            (None, Some(typed)) => {
                Box::pin(self.serve_typed(&replica, shard, &layout, typed)).await
            }
            (None, None) => Err(malformed()),
        };

        // The caller repeats a request that the local store was not ready for.
        let response = response.map_err(|error| match error.kind() {
            kind if kind.is_transient() && kind.outcome() == Outcome::NotApplied => {
                ErrorKind::TryAgain.error(error.detail())
            }
            _ => error,
        })?;
        let is_incomplete = was_incomplete || shard.stored().is_incomplete;
        Ok(Response { actor, is_incomplete, ..response })
    }

    async fn serve_basic(
        self: &Rc<Self>,
        replica: &Replica,
        shard: &Shard,
        layout: &Layout,
        operation: Operation,
    ) -> Result<Response> {
        match operation {
            Operation::Read(key) => {
                let versions = replica.lock_root(&key).await?.versions;
                // A read of an earlier generation is refused like a write.
                let _is_current = shard.begin_write(layout)?;
                Ok(response_with(encode_for_read(&versions)))
            }
            Operation::Write(write) => {
                Box::pin(self.write(replica, shard, layout, write)).await.map(response_with)
            }
            Operation::Merge(merge) => {
                Box::pin(self.merge(replica, shard, layout, merge)).await.map(response_with)
            }
            Operation::List(range) => Box::pin(list(replica, shard, layout, range)).await,
            Operation::Hashes(range) => Box::pin(hashes(replica, shard, layout, range)).await,
            Operation::Advance(advance) => {
                let floor = decode_vector(&advance.floor)?;
                let extend = shard.update(&replica.store, |stored| {
                    if stored.actor == advance.actor {
                        stored.floor.join(&floor);
                    }
                });
                Box::pin(extend).await.map(|()| Response::default())
            }
            Operation::Repair(()) => Box::pin(self.repair(replica, layout)).await,
        }
    }

    async fn serve_typed(
        &self,
        replica: &Replica,
        shard: &Shard,
        layout: &Layout,
        operation: TypedOperation,
    ) -> Result<Response> {
        match operation {
            TypedOperation::ReadWhole(key) => {
                let locked = replica.lock(&key).await?;
                let _is_current = shard.begin_write(layout)?;
                Ok(response_with(encode_set(&locked.versions)))
            }
            TypedOperation::Batch(_) => unreachable!("each request of a batch has its own shard"),
            TypedOperation::Evaluate(request) => {
                Ok(self.serve_commands(replica, shard, layout, request).await?.into_response())
            }
        }
    }

    /// Stores a new version, and returns all versions of its key.
    async fn write(
        &self,
        replica: &Replica,
        shard: &Shard,
        layout: &Layout,
        write: Write,
    ) -> Result<Bytes> {
        let Write { key, value, expires_at_ms, context, replaces_all, after } = write;
        let Replaced { context: mut replaced, increments, is_restore } =
            Replaced::decode(context).ok_or_else(malformed)?;

        let mut locked = replica.lock(&key).await?;
        let ticket = shard.begin_write(layout)?;
        let mut versions = locked.versions.clone();
        // Under `lww` the new version hides all others for good, and any new version hides deletes.
        if replaces_all || is_deleted(&versions) || replica.conflicts == Conflicts::Lww {
            replaced.join(versions.context());
        }

        let dot = ticket.next_dot(&replica.store).await?;
        let latest = versions.latest().map(|sibling| sibling.timestamp).unwrap_or_default();
        let now_ms = self.now_ms();
        let after = latest.max(Timestamp(after));
        if now_ms < latest.ms() && PlantedBug::AheadClockWins.is_planted() {
            return Ok(encode_set(&versions));
        }

        let timestamp = self.clock.borrow_mut().tick(now_ms, after);
        versions.reset_seen(&increments, dot);
        versions.write(&replaced, Sibling { dot, timestamp, value, expires_at_ms });
        if PlantedBug::ResetPurgedEarly.is_planted() {
            versions.purge_resets(&versions.context().clone());
        }

        // The other replicas judge by their own clocks whether the value has expired.
        let encoded = encode_set(&versions);
        versions.discard_expired(now_ms);
        if !is_restore {
            check_written(&locked.versions, &versions, dot.actor)?;
        }

        replica.emit(&key, VersionEvent::Written { dot, replaced: &replaced });
        locked.store(versions, WriteClass::Put).await?;
        if has_listener() {
            replica.emit(&key, VersionEvent::Stored { dot, floor: &shard.floor() });
        }
        if replica.dead_from_ms(&locked.versions) == Some(0)
            && PlantedBug::TombstonePurgedEarly.is_planted()
        {
            locked.remove().await?;
        }
        Ok(encoded)
    }

    async fn merge(
        &self,
        replica: &Replica,
        shard: &Shard,
        layout: &Layout,
        merge: Merge,
    ) -> Result<Bytes> {
        let theirs = [Received::decode(&merge.versions)?];
        let received = merge.returns_newer.then(|| digest(&merge.key, theirs[0].versions()));
        if let Some(latest) = theirs[0].versions().latest() {
            self.clock.borrow_mut().observe(self.now_ms(), latest.timestamp);
        }
        let merged = Received::lock_and_merge(&theirs, replica, &merge.key).await?;
        let (mut locked, mut versions) = merged.ok_or_else(|| ErrorKind::Conflict.error(""))?;
        let _ticket = shard.begin_write(layout)?;
        if replica.dead_from_ms(&versions) == Some(0)
            && PlantedBug::TombstonePurgedEarly.is_planted()
        {
            versions = VersionSet::default();
        }
        versions.discard_expired(self.now_ms());
        let was_dead_from_ms = replica.dead_from_ms(&locked.versions);
        replica.emit(&merge.key, VersionEvent::Merged { old: &locked.versions, new: &versions });
        locked.store(versions, WriteClass::Copy).await?;
        if let (Some(ms), []) = (was_dead_from_ms, locked.versions.siblings()) {
            self.count_purged(replica, ms);
        }
        if received.is_none_or(|it| it == digest(&merge.key, &locked.versions)) {
            return Ok(Bytes::new());
        }
        let mut newer = locked.versions.clone();
        locked.read_pages(newer.unread_pages(), &mut [&mut newer]).await?;
        Ok(encode_set(&newer))
    }
}

fn response_with(versions: Bytes) -> Response {
    Response { versions, ..Response::default() }
}

/// Checks the limits on the siblings that one actor has written. A restored key may be past them, and
/// then takes only the writes that do not add to it.
fn check_written(old: &VersionSet, new: &VersionSet, actor: u64) -> Result<()> {
    let written = |versions: &VersionSet, actor| {
        let own = || versions.siblings().iter().filter(|sibling| sibling.dot.actor == actor);
        (own().count(), own().flat_map(|sibling| &sibling.value).map(Bytes::len).sum::<usize>())
    };
    let [(old_count, old_size), (count, size)] = [old, new].map(|it| written(it, actor));
    let is_too_large = |it: &Sibling| WRITTEN_BYTES_MAX < written(new, it.dot.actor).1;
    if WRITTEN_COUNT_MAX.max(old_count) < count
        || old_size < size && new.siblings().iter().any(is_too_large)
    {
        return Err(ErrorKind::Rejected.error(format_args!(
            "the siblings that one node has written to a key are limited to {WRITTEN_COUNT_MAX} \
             versions and {WRITTEN_BYTES_MAX} bytes: replace them, with the context from VGET"
        )));
    }
    Ok(())
}

async fn list(replica: &Replica, shard: &Shard, layout: &Layout, list: List) -> Result<Response> {
    let all = positions(&layout.slots);
    let range = list.start.max(all.start)..list.end.min(all.end);
    // The floor must not be later than the list of keys.
    let floor = shard.floor();
    let count =
        batch_limit(LISTED_COUNT_MAX as usize, "listed-count").min(list.count.max(1) as usize);
    let (keys, end) = replica.keys(range, count).await?;
    let mut sets = Vec::new();
    for (index, key) in keys.iter().enumerate() {
        let versions = replica.lock_root(key).await?.versions;
        sets.push(versions.without_values().encode(&floor).into());
        yield_at(index + 1).await;
    }
    Ok(Response { versions: encode_vector(&floor), keys, sets, end, ..Response::default() })
}

async fn hashes(
    replica: &Replica,
    shard: &Shard,
    layout: &Layout,
    hashes: Hashes,
) -> Result<Response> {
    let slots: Range<u16> = hashes.start as u16..hashes.end as u16;
    let is_inside = layout.slots.start <= slots.start && slots.end <= layout.slots.end;
    if slots.is_empty() || !is_inside || hashes.width == 0 {
        return Err(malformed());
    }
    shard.fence(&replica.store, layout.generation).await?;
    if !replica.has_tree.get() {
        return Err(ErrorKind::TryAgain.error("a replica is still reading its keys"));
    }
    replica.store.check_no_write_abandoned()?;
    let floor = shard.floor();
    let numbers = replica.hashes(slots, hashes.width as usize);
    Ok(Response { versions: encode_vector(&floor), numbers, ..Response::default() })
}
