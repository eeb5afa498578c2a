//! Fuzzes recovery of the cache's disk tier. The input selects bytes to corrupt in a valid disk
//! image, which is then reopened. Recovery must not panic, and every read must return the stored
//! value or a miss.
#![no_main]

use std::task::{Context, Poll, Waker};

use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::flash::{Candidate, Event, Flash, Options};
use evenkeel_engine::keys::{Encryption, RootKey, Seed};
use libfuzzer_sys::fuzz_target;

const KEY_COUNT: u64 = 60;
const RING: u64 = 7;
const SEGMENT_SIZE: u64 = 64 * 1024;
/// Offset of the generation in a segment's label, after the page header and a name.
const GENERATION_AT: usize = 8 + 8;

fuzz_target!(|input: &[u8]| {
    // The input length selects whether the disk is encrypted.
    let is_encrypted = input.len() % 2 == 1;
    let disk = intact_disk(is_encrypted);
    let areas = disk.sizes();
    let mut is_detectable = true;
    for change in input.as_chunks::<8>().0 {
        let (area, size) = areas[usize::from(change[0]) % areas.len()];
        let at =
            change[1..5].iter().fold(0, |at, byte| at << 8 | usize::from(*byte)) % size as usize;
        let byte = disk.bytes(area)[at] ^ change[5];
        disk.overwrite(area, at, &[byte]);
        if let (Area::Segment(_), true) = (area, change[6] & 1 == 1) {
            is_detectable = false;
            fix_checksum(&disk, area, at / BLOCK_SIZE);
        }
    }
    let mut flash = open(&disk, is_encrypted, RING + 1);
    let is_untouched = input.len() < 8;
    let mut found_count = 0;
    for number in 0..KEY_COUNT {
        let Some(read_ticket) = flash.read(&key(number)) else { continue };
        for event in run_until_idle(&mut flash) {
            match event {
                Event::Read { ticket, found: Some(found) }
                    if ticket == read_ticket && is_detectable =>
                {
                    assert_eq!(found.value, value(number), "read a value that was never written");
                    found_count += 1;
                }
                _ => (),
            }
        }
    }
    assert!(
        !is_untouched || found_count == KEY_COUNT,
        "an intact disk has only {found_count} keys"
    );
});

/// Recomputes a page's checksum, so that it does not reveal the corruption.
fn fix_checksum(disk: &MemoryDisk, area: Area, page: usize) {
    let bytes = disk.bytes(area);
    let is_label = page == 0 || (page + 1) * BLOCK_SIZE == bytes.len();
    let generation = if is_label { &[0; 4] } else { &bytes[GENERATION_AT..][..4] };
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&RING.to_le_bytes());
    hasher.update(generation);
    hasher.update(&(page as u32).to_le_bytes());
    hasher.update(&bytes[page * BLOCK_SIZE + 4..][..BLOCK_SIZE - 4]);
    disk.overwrite(area, page * BLOCK_SIZE, &hasher.finalize().to_le_bytes());
}

fn key(number: u64) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

fn value(number: u64) -> Vec<u8> {
    vec![number as u8; 40 + (number as usize * 997) % 3000]
}

/// Returns a cleanly closed disk that holds all keys.
fn intact_disk(is_encrypted: bool) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut flash = open(&disk, is_encrypted, RING);
    run_until_idle(&mut flash); // Keys are not admitted until the first segment exists.
    for number in 0..KEY_COUNT {
        let key = key(number);
        let value = value(number);
        flash.admit(&Candidate { key: &key, value: &value, expires_at_ms: 0, was_read: true });
        run_until_idle(&mut flash);
    }
    finish(flash.close());
    disk
}

fn open(disk: &MemoryDisk, is_encrypted: bool, ring: u64) -> Flash {
    let root = RootKey::new([1; 32]);
    let seed = Seed::new([ring as u8; 32]);
    let options = Options {
        size_max: (SEGMENT_SIZE + 4096) * 5,
        segment_size: SEGMENT_SIZE,
        write_rate_max: 0,
        ring,
        boot: [1; 16],
        encryption: is_encrypted.then_some(Encryption { root, seed }),
        hash_mask: u64::MAX,
    };
    finish(finish(Flash::take(Box::new(disk.clone()), options)).expect("the disk works").load())
}

fn run_until_idle(flash: &mut Flash) -> Vec<Event> {
    let mut events = Vec::new();
    let mut context = Context::from_waker(Waker::noop());
    while let Poll::Ready(()) = flash.poll(&mut context, &mut events) {}
    events
}
