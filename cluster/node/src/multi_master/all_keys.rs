//! Commands over all keys: `SCAN`, and `KEYS`, `DBSIZE`, `RANDOMKEY` and `FLUSHDB`, which scan.
//!
//! A page merges the listings of as many replicas as the consistency level needs. A cursor is a key
//! position, which is the same on every replica.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceEntry, Mode};
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_engine::version::VersionSet;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::peer::multi_master::{List, Operation};
use evenkeel_wire::reply::Reply;

use super::anti_entropy::listed;
use super::commands::partial;
use super::coordinator::Call;
use super::replacement::Replacement;
use super::replica::{HASH_BITS, into_rounds, position, positions, yield_at};
use super::serve::LISTED_COUNT_MAX;
use super::typed::outline;
use super::{MultiMaster, Result, decode_vector, dropped, exists, is_deleted, malformed};
use crate::cache::no_key_range_error;
use crate::command::scan::{self, Filter};
use crate::command::{AllKeys, OwnedInvocation};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::View;
use crate::request::all_keys::{self, ShardReader};
use crate::request::pipeline::PipelineOrder;

/// The position after the last key.
const END: u64 = (SLOT_COUNT as u64) << HASH_BITS;

/// A flush lists this many bytes of deletes before it writes them, so that they cover many hash slots.
const LISTED_SIZE_MAX: usize = 16 * 1024 * 1024;

/// Some keys with their versions, and the position at which they end. It omits a key if every listing
/// has seen its delete.
type Page = (BTreeMap<Bytes, VersionSet>, u64);

struct Reader<'a> {
    this: &'a Rc<MultiMaster>,
    call: Call,
    entry: &'a KeyspaceEntry,
}

impl ShardReader for Reader<'_> {
    /// A multi-master keyspace is consistent only for each key.
    async fn while_paused(&self, read: impl AsyncFn() -> Reply) -> Reply {
        read().await
    }

    fn shard_count(&self) -> u16 {
        self.entry.shards.len() as u16
    }

    fn shard_at(&self, cursor: u64) -> Option<u16> {
        (cursor < END).then(|| self.entry.shard_of((cursor >> HASH_BITS) as u16))
    }

    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply> {
        let &Reader { this, call, .. } = self;
        let range = positions(&self.entry.slots_of(shard));
        let result = match command.borrowed().over_all_keys() {
            Some(AllKeys::Scan(Scan { cursor, pattern, count, kind })) => {
                this.scan(call, cursor, count, Filter::new(pattern, kind)).await
            }
            Some(AllKeys::RandomKey) => this.random_key(call, range).await,
            _ => this.count_keys(call, range).await,
        };
        Some(result.unwrap_or_else(Reply::from))
    }
}

impl MultiMaster {
    /// Deletes the keys of every multi-master keyspace.
    pub(crate) async fn flush_all(self: &Rc<Self>, order: &PipelineOrder) -> Reply {
        let keyspaces: Vec<_> = {
            let map = self.placement.map();
            let all = map.catalog().keyspaces().iter().filter(|it| it.mode == Mode::MultiMaster);
            all.map(|it| (it.id, order.consistency().unwrap_or(it.consistency))).collect()
        };
        for (keyspace, level) in keyspaces {
            let result = self.flush(Call { keyspace, level, deadline: self.deadline() }).await;
            if let Err(error) = result
                && self.placement.map().catalog().get(keyspace).is_some()
            {
                return partial(error).into();
            }
        }
        Reply::OK
    }

    pub(super) async fn run_on_all_keys(
        self: &Rc<Self>,
        call: Call,
        command: AllKeys<'_>,
        owned: &OwnedInvocation,
    ) -> Result<Reply> {
        match command {
            AllKeys::FlushDb => self.flush(call).await.map(|()| Reply::OK),
            AllKeys::KeyRange(_) => {
                Ok(no_key_range_error(&self.context.keyspace_name(call.keyspace)))
            }
            _ => {
                let entry = self.placement.map().catalog().get(call.keyspace).cloned();
                let entry = &entry.ok_or_else(dropped)?;
                Ok(all_keys::read(&Reader { this: self, call, entry }, owned, &self.context).await)
            }
        }
    }

    async fn count_keys(self: &Rc<Self>, call: Call, mut range: Range<u64>) -> Result<Reply> {
        let mut count = 0;
        while !range.is_empty() {
            let keys;
            (keys, range.start) = self.live_keys(call, range.clone(), u64::MAX).await?;
            count += keys.len();
        }
        Ok(Reply::Integer(count as i64))
    }

    async fn scan(
        self: &Rc<Self>,
        call: Call,
        cursor: u64,
        count: u64,
        filter: Filter<'_>,
    ) -> Result<Reply> {
        let (keys, end) = self.live_keys(call, cursor..END, count).await?;
        let mut shown = Vec::new();
        for (index, (key, versions)) in keys.into_iter().enumerate() {
            let value_type = || outline(&key, &versions, self.now_ms()).get_typed(&key).1;
            shown.extend(filter.shows_typed(&key, value_type).then_some(key));
            yield_at(index + 1).await;
        }
        Ok(scan::reply(end % END, shown))
    }

    async fn random_key(self: &Rc<Self>, call: Call, range: Range<u64>) -> Result<Reply> {
        let middle = range.start + runtime::random_u64() % (range.end - range.start);
        for Range { mut start, end } in [middle..range.end, range.start..middle] {
            while start < end {
                let mut keys;
                (keys, start) = self.live_keys(call, start..end, 16).await?;
                if let Some((key, _)) = keys.pop_last() {
                    return Ok(Reply::Bulk(key));
                }
            }
        }
        Ok(Reply::Null)
    }

    async fn flush(self: &Rc<Self>, call: Call) -> Result<()> {
        let mut start = 0;
        let mut has_written = false;
        let failed = |error, has_written: bool| if has_written { partial(error) } else { error };
        while start < END {
            let deletes;
            (deletes, start) =
                self.list_deletes(call, start).await.map_err(|it| failed(it, has_written))?;
            for round in into_rounds(deletes, |delete| &delete.write.key) {
                self.write_all(call, round).await.map_err(|it| failed(it, has_written))?;
                has_written = true;
            }
        }
        Ok(())
    }

    /// Returns the deletes for the next keys from a position on, and the position after them.
    async fn list_deletes(
        self: &Rc<Self>,
        call: Call,
        mut start: u64,
    ) -> Result<(Vec<Replacement>, u64)> {
        let mut deletes = Vec::new();
        let mut size = 0;
        while start < END && size < batch_limit(LISTED_SIZE_MAX, "listed-size") {
            let page;
            (page, start) = self.page(call, start..END, u64::MAX).await?;
            for (key, versions) in page {
                let delete = Replacement::of(key, &versions, None, 0);
                size +=
                    size_of::<Replacement>() + delete.write.key.len() + delete.write.context.len();
                deletes.push(delete);
            }
            runtime::yield_now().await;
        }
        Ok((deletes, start))
    }

    /// Returns the keys of a page that exist, or have a sibling which `VGET` would show.
    async fn live_keys(self: &Rc<Self>, call: Call, range: Range<u64>, count: u64) -> Result<Page> {
        let (mut page, end) = self.page(call, range, count).await?;
        let now_ms = self.now_ms();
        let is_lww = {
            let map = self.placement.map();
            map.catalog()
                .get(call.keyspace)
                .is_some_and(|it| it.conflicts == crate::api::Conflicts::Lww)
        };
        page.retain(|_, versions| match is_lww || versions.has_edits() {
            true => exists(versions, now_ms),
            false => versions.siblings().iter().any(|it| it.value_at(now_ms).is_some()),
        });
        Ok((page, end))
    }

    /// Lists keys at the start of a range, within one shard.
    async fn page(
        self: &Rc<Self>,
        call: Call,
        Range { start, end }: Range<u64>,
        count: u64,
    ) -> Result<Page> {
        let call = Call { deadline: self.deadline(), ..call };
        let list = List { start, end, count: count.min(LISTED_COUNT_MAX.into()) as u32 };
        let (_, answers) =
            self.query(call, (start >> HASH_BITS) as u16, Operation::List(list).into()).await?;
        let end = answers.iter().map(|(_, list)| list.end).min().filter(|end| start < *end);
        let end = end.ok_or_else(malformed)?;
        let mut copies = Vec::new();
        for (_, list) in &answers {
            let absent = VersionSet::empty(decode_vector(&list.versions)?);
            copies.push((BTreeMap::from_iter(listed(list)?), absent));
        }
        let keys = answers.iter().flat_map(|(_, list)| &list.keys).filter(|it| position(it) < end);
        let mut page = BTreeMap::from_iter(keys.map(|key| (key.clone(), VersionSet::default())));
        page.retain(|key, merged| {
            let mut all = copies.iter().map(|(sets, absent)| sets.get(key).unwrap_or(absent));
            all.clone().for_each(|copy| merged.merge(copy));
            let has_seen = |copy: &VersionSet| {
                merged.siblings().iter().all(|it| copy.context().contains(it.dot))
            };
            !all.all(|copy| is_deleted(copy) && has_seen(copy))
        });
        Ok((page, end))
    }
}
