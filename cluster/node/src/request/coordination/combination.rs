//! Computes the result of a `BITOP` page by page, from pages that the shards have combined. The memory that this takes
//! does not grow with the number of sources.
//!
//! **Invariant.** The transaction depends on every source, so a result counts only if they were unchanged from the first
//! read to the commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use super::{Failure, Reader};
use crate::command::codec;
use crate::command::string_pages::{PAGE_SIZE, StringPage};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::hidden_keys::{CombineRequest, CombinedSource};
use crate::types::bitmap::Operator;
use crate::work_memory::{NO_MEMORY, WorkMemory};

/// The sources of one query. Its leader may have to read their pages from disk.
const QUERY_BYTES_MAX: usize = 4 * PAGE_SIZE;
const QUERY_KEY_COUNT_MAX: usize = 1024;
const CONCURRENT_COUNT_MAX: usize = 4;

/// Sources of one shard.
#[derive(Default)]
struct Query<'r> {
    shard: u32,
    keys: Vec<&'r [u8]>,
    whole_size: u64,
    page_bytes: usize,
}

impl CombineRequest {
    /// Returns the offsets of the result's pages.
    pub(crate) fn page_starts(&self) -> impl Iterator<Item = usize> + use<> {
        (0..self.size as usize).step_by(PAGE_SIZE)
    }

    /// Returns the whole result.
    pub(crate) async fn read_all(
        &self,
        reader: &mut impl Reader,
        memory: &std::rc::Rc<WorkMemory>,
    ) -> Result<Bytes, Failure> {
        let room = memory.reserve(self.size as usize).await;
        let mut room = room.ok_or_else(|| Failure::Error(Reply::error(NO_MEMORY)))?;

        let mut result = Vec::with_capacity(self.size as usize);
        for start in self.page_starts() {
            let page = self.read_page(reader, start).await?;
            result.extend_from_slice(&page);
            room.spend(page.len());
        }
        Ok(result.into())
    }

    pub(crate) async fn read_page(
        &self,
        reader: &mut impl Reader,
        start: usize,
    ) -> Result<Vec<u8>, Failure> {
        let operator = Operator::named(self.operator.as_bytes()).expect("this node has named it");
        let mut page = operator.begin(PAGE_SIZE.min(self.size as usize - start));
        let reaches_page = |source: &&CombinedSource| start < source.size as usize;
        if operator == Operator::And && !self.sources.iter().all(|source| reaches_page(&source)) {
            page.fill(0);
            return Ok(page);
        }

        let of_shard = if operator == Operator::Not { Operator::Or } else { operator };
        let queries = divide(self.sources.iter().filter(reaches_page), start, reader);
        for window in queries.chunks(CONCURRENT_COUNT_MAX) {
            reader.hold(&self.sources).await?;
            let read = |query: &Query<'_>| {
                reader.query(query.shard, codec::string_page(of_shard, start, &query.keys))
            };
            for (query, result) in window.iter().zip(join_all(window.iter().map(read)).await) {
                operator.add(&mut page, [(0, &query.bytes_of(result, start, self)?[..])]);
            }
        }
        Ok(page)
    }
}

impl Query<'_> {
    /// A source that has expired, or has another type or size, has changed since it was first read.
    fn bytes_of(
        &self,
        result: Result<Reply, Failure>,
        start: usize,
        request: &CombineRequest,
    ) -> Result<Bytes, Failure> {
        let page = match result {
            Err(Failure::Error(error)) if error.error_kind() == Some(ErrorKind::WrongType) => {
                return Err(Failure::Conflict);
            }
            result => StringPage::of_reply(result?),
        };
        let page =
            page.ok_or_else(|| ErrorKind::InvalidPeerReply.error("an invalid page of a string"))?;

        let fits = start + page.bytes.len() <= request.size as usize;
        if page.size == self.whole_size && fits { Ok(page.bytes) } else { Err(Failure::Conflict) }
    }
}

fn divide<'r>(
    sources: impl Iterator<Item = &'r CombinedSource>,
    start: usize,
    reader: &impl Reader,
) -> Vec<Query<'r>> {
    let mut open = BTreeMap::<u32, Query<'r>>::new();
    let mut full = Vec::new();
    for source in sources {
        let shard = reader.shard_of(&source.key);
        let query = open.entry(shard).or_insert_with(|| Query { shard, ..Query::default() });
        query.keys.push(&source.key);
        query.whole_size += source.size;
        query.page_bytes += PAGE_SIZE.min(source.size as usize - start);

        if QUERY_BYTES_MAX <= query.page_bytes
            || batch_limit(QUERY_KEY_COUNT_MAX, "combined-keys") <= query.keys.len()
        {
            full.extend(open.remove(&shard));
        }
    }
    full.into_iter().chain(open.into_values()).collect()
}
