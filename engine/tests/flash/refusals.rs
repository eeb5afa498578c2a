//! What becomes of a ring whose disk refuses.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use evenkeel_engine::disk::memory::{Kind, MemoryDisk, finish};
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket};
use evenkeel_engine::flash::{Flash, Options};
use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};

use crate::check::{open_on, settle};
use crate::economy::{admit, open, options, read};

const SEGMENT_SIZE: u64 = 64 << 10;

/// Keys 0 to 39, of which the first ones are on the disk for sure, and a clean stop.
fn filled() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut flash = open(&disk, SEGMENT_SIZE);
    (0..40).for_each(|key| admit(&mut flash, key, 3_000));
    finish(flash.close());
    disk
}

/// Goal: what was deleted stays so, although a flush of its note has failed. Method: each flush of a stop in turn, or
/// of the start after a kill; then a clean stop, and a power cut that takes all that it may.
#[test]
fn a_death_is_not_lost_with_a_flush() {
    let mut warm_count = 0;
    for (skip, is_killed) in (0..20).flat_map(|skip| [(skip, false), (skip, true)]) {
        let mut disk = filled();
        let mut flash = open(&disk, SEGMENT_SIZE);
        flash.forget([&5_u64.to_le_bytes()[..]].into_iter()).expect("it is there");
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
        assert!(read(&mut flash, 5).is_none(), "flush {skip} has failed, killed: {is_killed}");
        warm_count += u32::from(read(&mut flash, 6).is_some());
    }
    assert!(0 < warm_count, "where nothing has failed, nothing is given up");
}

/// Goal: what is on a disk that takes no write any more, not even that the ring is void, is still read.
#[test]
fn reads_go_on_while_the_ring_cannot_be_given_up() {
    let is_read_only = Rc::new(Cell::new(false));
    let disk =
        Remounted { disk: filled(), is_read_only: Rc::clone(&is_read_only), refused: Vec::new() };
    let mut flash = open_on(Box::new(disk), options(SEGMENT_SIZE));
    settle(&mut flash);
    is_read_only.set(true);
    let note = flash.forget([&5_u64.to_le_bytes()[..]].into_iter()).expect("it is there");
    settle(&mut flash);
    assert!(!flash.is_noted(note), "the next process would find it");
    assert!(read(&mut flash, 6).is_some());
}

/// Goal: once there is a key, nothing is left of what was written without one.
#[test]
fn what_was_written_without_a_key_does_not_stay() {
    let mut disk = filled();
    let root = RootKey::new([7; KEY_SIZE]);
    let encryption = Some(Encryption { root, seed: Seed::new([8; KEY_SIZE]) });
    let options = Options { encryption, ..options(SEGMENT_SIZE) };
    finish(Flash::take(Box::new(disk.clone()), options)).expect("it can be taken");
    assert!(disk.areas().expect("they are in memory").iter().all(|(area, _)| *area == Area::Super));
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
