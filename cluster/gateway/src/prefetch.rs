//! Batches the prefetching of keys into the CPU caches across connections.
//!
//! When several sockets are readable at once, each connection reads, adds the keys of its commands
//! to a shared batch, and yields. The first connection to resume prefetches the whole batch. Each
//! connection then executes its commands and writes its replies. The memory accesses overlap, and
//! clients receive many replies in a row instead of one per wakeup. A connection with a long
//! pipeline has enough keys of its own, so it prefetches them without yielding.
//!
//! **Invariant.** Prefetching affects only performance. No reply depends on it.

use std::cell::RefCell;

use evenkeel_node::api::Hint;
use evenkeel_wire::resp;

use crate::limits::{PREFETCH_ALONE_COUNT_MIN, PREFETCH_BATCH_COUNT_MAX, PREFETCH_COUNT_MAX};
use crate::service::Service;

/// The keys that connections have queued for prefetching.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct PrefetchBatch {
    hints: RefCell<Vec<Hint>>,
}

impl PrefetchBatch {
    /// Adds the keys of the commands in `query` to the batch. If it returns true, the caller should
    /// yield to other ready connections and then call `prefetch`. Returns false and adds nothing if
    /// `query` has no keys, has enough to prefetch alone, or does not fit in the batch.
    pub(crate) fn join<S: Service>(&self, service: &S, keyspace: u8, query: &[u8]) -> bool {
        let mut hints = self.hints.borrow_mut();
        let count_before = hints.len();
        hints.extend(peek_hints(service, keyspace, query).take(PREFETCH_ALONE_COUNT_MIN));
        let own_count = hints.len() - count_before;
        let joins = (1..PREFETCH_ALONE_COUNT_MIN).contains(&own_count)
            && hints.len() <= PREFETCH_BATCH_COUNT_MAX;
        if !joins {
            hints.truncate(count_before);
        }
        joins
    }

    /// Prefetches all keys added since the last call.
    pub(crate) fn prefetch<S: Service>(&self, service: &S) {
        let mut hints = self.hints.borrow_mut();
        if !hints.is_empty() {
            service.warm(&hints);
            hints.clear();
        }
    }
}

/// Prefetches the keys of the next commands in `query`, if there are at least
/// `PREFETCH_ALONE_COUNT_MIN`.
pub(crate) fn prefetch_pipeline<S: Service>(service: &S, keyspace: u8, query: &[u8]) {
    if query.len() < PREFETCH_ALONE_COUNT_MIN * b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".len() {
        return;
    }
    let mut hints = [Hint::default(); PREFETCH_COUNT_MAX];
    let mut count = 0;
    for (entry, hint) in hints.iter_mut().zip(peek_hints(service, keyspace, query)) {
        *entry = hint;
        count += 1;
    }
    if PREFETCH_ALONE_COUNT_MIN <= count {
        service.warm(&hints[..count]);
    }
}

fn peek_hints<S: Service>(service: &S, keyspace: u8, query: &[u8]) -> impl Iterator<Item = Hint> {
    resp::peek_keys(query).filter_map(move |key| service.hint(keyspace, key))
}
