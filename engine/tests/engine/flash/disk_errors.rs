//! Tests of the disk tier under write and flush errors.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use evenkeel_engine::disk::memory::{Kind, MemoryDisk, finish};
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket};
use evenkeel_engine::flash::{Flash, Options};
use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};

use super::check::{open_on, settle};
use super::write_amplification::{admit, open, options, read};

const SEGMENT_SIZE: u64 = 64 << 10;

/// Creates a cleanly stopped tier with keys 0 to 39, of which at least the first ones are stored.
fn filled() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut flash = open(&disk, SEGMENT_SIZE);
    (0..40).for_each(|key| admit(&mut flash, key, 3_000));
    finish(flash.close());
    disk
}

/// A deletion survives a failed flush of its tombstone. Each flush of a clean stop, or of a start
/// after a kill, fails in turn. A clean stop and a power loss follow.
#[test]
fn a_tombstone_is_not_lost_with_a_failed_flush() {
    let mut warm_count = 0;
    for (skip, is_killed) in (0..20).flat_map(|skip| [(skip, false), (skip, true)]) {
        let mut disk = filled();
        let mut flash = open(&disk, SEGMENT_SIZE);
        flash.invalidate([&5_u64.to_le_bytes()[..]].into_iter()).expect("the key is in the tier");
        settle(&mut flash);
        if is_killed {
            disk = disk.process_killed();
            disk.fail(Kind::Flush, skip, io::ErrorKind::Other);
        } else {
            disk.fail(Kind::Flush, skip, io::ErrorKind::Other);
            finish(flash.close());
        }
        finish(open(&disk, SEGMENT_SIZE).close());
        let mut flash = open(&disk.power_cut(|_, _| false), SEGMENT_SIZE);
        assert!(read(&mut flash, 5).is_none(), "flush {skip} failed, killed: {is_killed}");
        warm_count += u32::from(read(&mut flash, 6).is_some());
    }
    assert!(0 < warm_count, "the tier is kept if no flush fails");
}

/// On a read-only disk, even the superblock cannot be invalidated, but reads still work.
#[test]
fn reads_continue_while_the_tier_cannot_be_invalidated() {
    let is_read_only = Rc::new(Cell::new(false));
    let disk =
        Remounted { disk: filled(), is_read_only: Rc::clone(&is_read_only), refused: Vec::new() };
    let mut flash = open_on(Box::new(disk), options(SEGMENT_SIZE));
    settle(&mut flash);
    is_read_only.set(true);
    let number =
        flash.invalidate([&5_u64.to_le_bytes()[..]].into_iter()).expect("the key is in the tier");
    settle(&mut flash);
    assert!(!flash.is_invalidated(number), "the next process would still find the key");
    assert!(read(&mut flash, 6).is_some());
}

#[test]
fn enabling_encryption_removes_unencrypted_data() {
    let mut disk = filled();
    let root = RootKey::new([7; KEY_SIZE]);
    let encryption = Some(Encryption { root, seed: Seed::new([8; KEY_SIZE]) });
    let options = Options { encryption, ..options(SEGMENT_SIZE) };
    finish(Flash::take(Box::new(disk.clone()), options)).expect("the tier can be acquired");
    assert!(
        disk.areas()
            .expect("a memory disk lists its areas")
            .iter()
            .all(|(area, _)| *area == Area::Super)
    );
}

struct Remounted {
    disk: MemoryDisk,
    is_read_only: Rc<Cell<bool>>,
    refused: Vec<Completion>,
}

impl Disk for Remounted {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if self.is_read_only.get() && !matches!(operation, Operation::Read { .. }) {
            let result = Err(io::ErrorKind::ReadOnlyFilesystem.into());
            return self.refused.push(Completion { ticket, result, buffer: None });
        }
        self.disk.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        if self.refused.is_empty() {
            return self.disk.poll(context, completions);
        }
        completions.append(&mut self.refused);
        Poll::Ready(())
    }

    fn name(&self) -> &'static str {
        "remounted"
    }
}
