//! Counts the uses of the most frequent keys, which all have the highest count in the sketch.
//!
//! Each bucket holds a majority vote (Boyer and Moore): a use of another key takes one from its count.
//!
//! Invariant: a count never exceeds the uses of its key.

const BUCKET_COUNT: usize = 256;
/// All counts are halved after this many uses.
const USES_PER_HALVING: u32 = 1 << 20;

pub(super) struct FrequentKeys {
    buckets: [Bucket; BUCKET_COUNT],
    uses: u32,
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    fingerprint: u32,
    count: u32,
}

impl FrequentKeys {
    pub(super) fn new() -> FrequentKeys {
        FrequentKeys { buckets: [Bucket::default(); _], uses: 0 }
    }

    pub(super) fn add(&mut self, hash: u64) {
        let bucket = &mut self.buckets[hash as usize % BUCKET_COUNT];
        let fingerprint = (hash >> 32) as u32;
        if bucket.fingerprint == fingerprint || bucket.count == 0 {
            *bucket = Bucket { fingerprint, count: bucket.count + 1 };
        } else {
            bucket.count -= 1;
        }
        self.uses += 1;
        if self.uses == USES_PER_HALVING {
            self.uses = 0;
            self.buckets.iter_mut().for_each(|bucket| bucket.count /= 2);
        }
    }

    pub(super) fn count(&self, hash: u64) -> u32 {
        let bucket = self.buckets[hash as usize % BUCKET_COUNT];
        if bucket.fingerprint == (hash >> 32) as u32 { bucket.count } else { 0 }
    }
}
