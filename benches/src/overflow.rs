//! `overflow`: measures the hits that the cache's disk tier adds, and the I/O that it costs.
//!
//! The real store and disk tier are driven in process, in cache-aside fashion (a get, and a put
//! after a miss), with Zipf-distributed keys. The disk is in memory, so the results are counts, not
//! times.
//!
//! **Invariant.** Every row gets the same requests, after a warm-up of equal length.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Waker};

use clap::Args;
use evenkeel_engine::disk::BLOCK_SIZE;
use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::flash::{Candidate, Event, Flash, Found, Options, Status};
use evenkeel_engine::store::{Evicted, Eviction, Store, StoreOptions, Tier};

use crate::console::say;
use crate::error::BenchError;
use crate::workload::{Random, Zipf};

/// Arguments of `overflow`.
#[derive(Debug, Args)]
pub struct OverflowArguments {
    /// Number of keys.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Value sizes in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 300, 1000])]
    pub(crate) value_sizes: Vec<usize>,
    /// Memory size, in percent of the data set.
    #[arg(long, default_value_t = 2.0)]
    pub(crate) memory_percent: f64,
    /// Disk tier size, in percent of the data set.
    #[arg(long, default_value_t = 20.0)]
    pub(crate) disk_percent: f64,
    /// Number of measured requests, preceded by as many for warm-up. With too few, the disk tier
    /// never fills.
    #[arg(long, default_value_t = 40_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) requests: u64,
    /// Percentage of requests that are unconditional writes.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=100))]
    pub(crate) write_percent: u64,
    /// Admit evicted values to the disk tier even if they were never read.
    #[arg(long)]
    pub(crate) unread: bool,
}

/// A store and its disk tier, without a server.
struct Cache {
    store: Store,
    flash: Rc<RefCell<Flash>>,
    events: Vec<Event>,
    memory_hits: u64,
    disk_hits: u64,
}

pub(crate) fn run(arguments: &OverflowArguments) -> Result<(), BenchError> {
    say(
        "| value | memory hits | disk hits | reads/hit | false positives/lookup | written ÷ admitted \
         | written/request | memory/key | segments evicted |",
    );
    say("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |");
    for &value_size in &arguments.value_sizes {
        let mut cache = Cache::new(arguments, value_size);
        let mut random = Random::new(1);
        let zipf = Zipf::new(arguments.keys);
        let value = vec![7; value_size];
        let mut before = Status::default();
        for number in 0..2 * arguments.requests {
            if number == arguments.requests {
                before = cache.flash.borrow().status();
                (cache.memory_hits, cache.disk_hits) = (0, 0);
            }
            let key = zipf.draw(&mut random).to_le_bytes();
            let writes = random.below(100) < arguments.write_percent;
            cache.request(&key, &value, writes);
        }
        let after = cache.flash.borrow().status();
        say(&row(value_size, arguments.requests, &cache, before, after));
    }
    Ok(())
}

fn row(value_size: usize, requests: u64, cache: &Cache, before: Status, after: Status) -> String {
    let since = |field: fn(&Status) -> u64| (field(&after) - field(&before)) as f64;
    let percent = |count: u64| 100.0 * count as f64 / requests as f64;
    let hits = since(|status| status.hits);
    let reads = since(|status| status.device_reads);
    // Count each tombstone write as a whole block. This is an upper bound, since the OS usually
    // coalesces some.
    let tombstone_bytes = BLOCK_SIZE as f64 * since(|status| status.note_writes);
    let written = since(|status| status.written_bytes) + tombstone_bytes;
    format!(
        "| {value_size} B | {:.2} % | {:.2} % | {:.4} | {:.5} % | {:.3} | {:.1} B | {:.2} B | {} |",
        percent(cache.memory_hits),
        percent(cache.disk_hits),
        reads / hits,
        100.0 * since(|status| status.false_positives) / requests as f64,
        written / since(|status| status.admitted_bytes),
        written / requests as f64,
        after.memory_bytes as f64 / after.keys as f64,
        after.evicted_segments - before.evicted_segments,
    )
}

impl Cache {
    fn new(arguments: &OverflowArguments, value_size: usize) -> Cache {
        let total = (arguments.keys * (value_size as u64 + 8)) as f64 / 100.0;
        let size_max = (total * arguments.disk_percent) as u64;
        // The same segment size as in `evenkeel serve`.
        let segment_size = 1 << (size_max / 64).clamp(4 << 20, 64 << 20).ilog2();
        let options = Options {
            size_max: size_max.max(8 * segment_size),
            segment_size,
            write_rate_max: 0,
            ring: 1,
            boot: [0; 16],
            encryption: None,
            hash_mask: u64::MAX,
        };
        let taken = finish(Flash::take(Box::new(MemoryDisk::new()), options));
        let flash = finish(taken.expect("an in-memory disk cannot fail").load());
        let flash = Rc::new(RefCell::new(flash));
        let mut store = Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: (total * arguments.memory_percent) as u64,
            eviction: Eviction::S3Fifo,
            slot_of: |key| u16::from_le_bytes([key[0], key[1]]) >> 2,
        });
        let disk_tier = Rc::clone(&flash);
        let unread = arguments.unread;
        store.set_eviction_listener(Box::new(move |evicted| {
            let Evicted { key, value, expires_at_ms, was_read } = *evicted;
            let was_read = was_read || unread;
            disk_tier.borrow_mut().admit(&Candidate { key, value, expires_at_ms, was_read });
        }));
        Cache { store, flash, events: Vec::new(), memory_hits: 0, disk_hits: 0 }
    }

    fn request(&mut self, key: &[u8; 8], value: &[u8], writes: bool) {
        let slot = u16::from_le_bytes([key[0], key[1]]) >> 2;
        if !writes && self.store.get(slot, key).is_some() {
            self.memory_hits += 1;
            return;
        }
        let found = if writes { None } else { self.read(key) };
        self.disk_hits += u64::from(found.is_some());
        if found.is_none() {
            // Invalidate any copy on disk, which is stale or belongs to a colliding key.
            while self.flash.borrow_mut().invalidate([&key[..]].into_iter()).is_some() {
                self.run_until_idle();
            }
        }
        self.store.put(slot, key, value, 0, 0, None);
        self.run_until_idle();
    }

    fn read(&mut self, key: &[u8]) -> Option<Found> {
        self.flash.borrow_mut().read(key)?;
        self.run_until_idle();
        self.events.drain(..).find_map(|event| match event {
            Event::Read { found, .. } => found,
            Event::Noted(_) => None,
        })
    }

    fn run_until_idle(&mut self) {
        self.events.clear();
        let mut context = Context::from_waker(Waker::noop());
        while self.flash.borrow_mut().poll(&mut context, &mut self.events).is_ready() {}
    }
}
