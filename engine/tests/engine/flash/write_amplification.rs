//! Write amplification of the disk tier.

use evenkeel_engine::disk::BLOCK_SIZE;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::flash::{Candidate, Event, Flash, Found, Options};

use super::check::{self, settle};

/// The smallest segment size that the server uses.
const SEGMENT_SIZE: u64 = 4 << 20;

pub(crate) fn options(segment_size: u64) -> Options {
    Options {
        size_max: 8 * segment_size,
        segment_size,
        write_rate_max: 0,
        ring: 1,
        boot: [0; 16],
        encryption: None,
        hash_mask: u64::MAX,
    }
}

pub(crate) fn open(disk: &MemoryDisk, segment_size: u64) -> Flash {
    let mut flash = check::open(disk, options(segment_size));
    settle(&mut flash);
    flash
}

pub(crate) fn admit(flash: &mut Flash, key: u64, size: u64) {
    let key = &key.to_le_bytes();
    let value = &vec![0; size as usize];
    flash.admit(&Candidate { key, value, expires_at_ms: 0, was_read: true });
    settle(flash);
}

pub(crate) fn read(flash: &mut Flash, key: u64) -> Option<Found> {
    flash.read(&key.to_le_bytes())?;
    settle(flash).into_iter().find_map(|event| match event {
        Event::Read { found, .. } => found,
        Event::Noted(_) => None,
    })
}

/// At most 1.1 bytes are written per admitted byte, however many items qualify for reinsertion. The
/// tier is filled four times over, and every tenth value is read.
#[test]
#[ignore = "ci"]
fn write_amplification_is_at_most_1_1() {
    for size in [100, 300, 1_000] {
        let mut flash = open(&MemoryDisk::new(), SEGMENT_SIZE);
        for key in 0..28 * SEGMENT_SIZE / size {
            admit(&mut flash, key, size);
            if key.is_multiple_of(10) {
                read(&mut flash, key.saturating_sub(5_000));
            }
        }
        let status = flash.status();
        let written = status.written_bytes + status.note_writes * BLOCK_SIZE as u64;
        let ratio = written as f64 / status.admitted_bytes as f64;
        assert!(ratio <= 1.1, "{ratio} with {size} bytes");
        assert!(status.admitted / 200 < status.reinserted, "{status:?}");
    }
}
