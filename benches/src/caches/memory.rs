//! A common interface to in-memory caches with integer keys and values.

use evenkeel_engine::store::{Eviction, Hint, Store, StoreOptions, Tier, Value};

/// Large enough that nothing is evicted.
const BUDGET_BYTES: u64 = 64 << 30;

pub(super) trait Cache {
    fn put(&mut self, key: u64, value: u64);

    fn get(&mut self, key: u64) -> Option<u64>;

    /// Looks up a batch of keys and returns the sum of their values. The default looks them up one
    /// at a time.
    fn get_all(&mut self, keys: &[u64]) -> u64 {
        keys.iter().filter_map(|&key| self.get(key)).fold(0, u64::wrapping_add)
    }
}

/// Evenkeel's store, with keys and values encoded as bytes.
pub(super) struct Ours(Store);

fn slot_of(key: &[u8]) -> u16 {
    u16::from_le_bytes([key[0], key[1]]) >> 2
}

impl Ours {
    pub(super) fn new() -> Ours {
        Ours(Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: BUDGET_BYTES,
            eviction: Eviction::S3Fifo,
            slot_of,
        }))
    }
}

impl Cache for Ours {
    fn put(&mut self, key: u64, value: u64) {
        let key = key.to_le_bytes();
        self.0.put(slot_of(&key), &key, &value.to_le_bytes(), 0, 0, None);
    }

    fn get(&mut self, key: u64) -> Option<u64> {
        let key = key.to_le_bytes();
        match self.0.get(slot_of(&key), &key)?.value {
            Value::Memory(bytes) => Some(u64::from_le_bytes(*bytes.first_chunk()?)),
            Value::Log(..) => None,
        }
    }

    fn get_all(&mut self, keys: &[u64]) -> u64 {
        let bytes = keys.iter().map(|key| key.to_le_bytes());
        self.0.prefetch(bytes.map(|key| Hint::new(slot_of(&key), &key)));
        keys.iter().filter_map(|&key| self.get(key)).fold(0, u64::wrapping_add)
    }
}

impl Cache for quick_cache::unsync::Cache<u64, u64> {
    fn put(&mut self, key: u64, value: u64) {
        self.insert(key, value);
    }

    fn get(&mut self, key: u64) -> Option<u64> {
        quick_cache::unsync::Cache::get(self, &key).copied()
    }
}

impl Cache for quick_cache::sync::Cache<u64, u64> {
    fn put(&mut self, key: u64, value: u64) {
        self.insert(key, value);
    }

    fn get(&mut self, key: u64) -> Option<u64> {
        quick_cache::sync::Cache::get(self, &key)
    }
}

impl Cache for moka::sync::Cache<u64, u64> {
    fn put(&mut self, key: u64, value: u64) {
        self.insert(key, value);
    }

    fn get(&mut self, key: u64) -> Option<u64> {
        moka::sync::Cache::get(self, &key)
    }
}
