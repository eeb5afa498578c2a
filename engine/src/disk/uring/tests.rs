//! What follows from what a kernel says, without one; and what is expected of one.

use std::io::Write;

use super::*;
use crate::error::{AreaName, EngineError};

const BLOCKS: usize = 4;

/// Plays `answers` (bytes moved) to an operation of four blocks, and says what it came to: the places from
/// which it went on, then the end.
fn check(step: Step, answers: &[usize], went_on_at: &[usize], end: Result<(), io::ErrorKind>) {
    let file = Arc::new(File::open("/dev/null").expect("every system has one"));
    let buffer = (step != Step::Flush).then(|| Buffer::zeroed(BLOCKS * BLOCK_SIZE));
    let mut flight =
        Flight { ticket: Ticket(1), file, step, class: Class::Commit, offset: 0, buffer, done: 0 };
    let (last, others) = answers.split_last().expect("a kernel says something");
    for (moved, place) in others.iter().zip(went_on_at) {
        assert!(flight.advance(Ok(*moved)).is_none(), "{moved} bytes are not the end");
        assert_eq!(flight.done, *place, "after {moved} bytes");
    }
    let result = flight.advance(Ok(*last)).expect("the end");
    assert_eq!(result.map_err(|error| error.kind()), end, "{step:?} {answers:?}");
    assert_eq!(flight.buffer.is_some(), step != Step::Flush, "a buffer goes back");
}

#[test]
fn short_answers_are_asked_for_again_from_the_last_whole_block() {
    const ALL: usize = BLOCKS * BLOCK_SIZE;
    for step in [Step::Read, Step::Write, Step::Commit] {
        check(step, &[ALL], &[], Ok(()));
        check(step, &[BLOCK_SIZE, ALL - BLOCK_SIZE], &[BLOCK_SIZE], Ok(()));
        check(step, &[BLOCK_SIZE + 700, ALL - BLOCK_SIZE], &[BLOCK_SIZE], Ok(()));
    }
}

#[test]
fn a_kernel_that_moves_nothing_more_is_not_asked_for_ever() {
    check(Step::Read, &[BLOCK_SIZE, 0], &[BLOCK_SIZE], Err(io::ErrorKind::UnexpectedEof));
    check(Step::Read, &[512], &[], Err(io::ErrorKind::UnexpectedEof));
    check(Step::Write, &[BLOCK_SIZE, 0], &[BLOCK_SIZE], Err(io::ErrorKind::WriteZero));
}

#[test]
fn a_flush_moves_no_bytes() {
    check(Step::Flush, &[0], &[], Ok(()));
}

/// Goal: a commit asks to be durable. No flush follows it, and only a real power cut would show that it had not.
#[test]
fn a_commit_is_a_durable_write() {
    assert_eq!([Step::Commit, Step::Write].map(Step::write_flags), [libc::RWF_DSYNC, 0]);
}

/// Goal: a folder stays taken for as long as the kernel works on one of its files, and no longer: a ring outlives its
/// process by tens of milliseconds. Method: a segment that is a pipe, so that an operation ends when the test says so.
#[test]
fn an_operation_under_way_keeps_the_folder() {
    use rustix::fs::{CWD, Mode, mkfifoat};
    let Ok(mut ring) = probe() else {
        return writeln!(io::stderr(), "skipped: io_uring cannot be used here").unwrap();
    };
    let folder = std::env::temp_dir().join(format!("evenkeel-under-way-{}", std::process::id()));
    let (directory, area) = (Directory::open(&folder).unwrap(), Area::Segment(1));
    let pipe = folder.join(AreaName(area).to_string());
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let file = directory.file(area).unwrap();
    begin_poll(&mut ring, &file).unwrap();
    drop((file, directory)); // Now all is closed that the process had.

    assert!(matches!(Directory::open(&folder), Err(EngineError::Locked { .. })));
    std::fs::write(&pipe, "ends it").unwrap();
    ring.submit_and_wait(1).unwrap();
    assert!(Directory::open(&folder).is_ok());
    std::fs::remove_dir_all(&folder).unwrap();
}
