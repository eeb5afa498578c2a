//! Tests of completion handling without a kernel, and of the kernel behaviour that the backend
//! relies on.

use std::io::Write;

use super::*;
use crate::error::{AreaName, EngineError};

const BLOCKS: usize = 4;

/// Feeds `results` (bytes transferred) to a four-block operation, and checks the offsets at which
/// it resumes and its final result.
fn check(step: Step, results: &[usize], resumed_at: &[usize], end: Result<(), io::ErrorKind>) {
    let file = Arc::new(File::open("/dev/null").expect("/dev/null exists"));
    let buffer = (step != Step::Flush).then(|| Buffer::zeroed(BLOCKS * BLOCK_SIZE));
    let mut flight =
        Flight { ticket: Ticket(1), file, step, class: Class::Commit, offset: 0, buffer, done: 0 };
    let (last, others) = results.split_last().expect("there is at least one result");
    for (moved, offset) in others.iter().zip(resumed_at) {
        assert!(
            flight.advance(Ok(*moved)).is_none(),
            "{moved} bytes do not complete the operation"
        );
        assert_eq!(flight.done, *offset, "after {moved} bytes");
    }
    let result = flight.advance(Ok(*last)).expect("the end");
    assert_eq!(result.map_err(|error| error.kind()), end, "{step:?} {results:?}");
    assert_eq!(flight.buffer.is_some(), step != Step::Flush, "the buffer is returned");
}

#[test]
fn short_transfers_resume_at_the_last_whole_block() {
    const ALL: usize = BLOCKS * BLOCK_SIZE;
    for step in [Step::Read, Step::Write, Step::Commit] {
        check(step, &[ALL], &[], Ok(()));
        check(step, &[BLOCK_SIZE, ALL - BLOCK_SIZE], &[BLOCK_SIZE], Ok(()));
        check(step, &[BLOCK_SIZE + 700, ALL - BLOCK_SIZE], &[BLOCK_SIZE], Ok(()));
    }
}

#[test]
fn a_transfer_without_progress_fails() {
    check(Step::Read, &[BLOCK_SIZE, 0], &[BLOCK_SIZE], Err(io::ErrorKind::UnexpectedEof));
    check(Step::Read, &[512], &[], Err(io::ErrorKind::UnexpectedEof));
    check(Step::Write, &[BLOCK_SIZE, 0], &[BLOCK_SIZE], Err(io::ErrorKind::WriteZero));
}

#[test]
fn a_flush_transfers_no_bytes() {
    check(Step::Flush, &[0], &[], Ok(()));
}

/// A commit must set `RWF_DSYNC`. No flush follows it, and only a real power loss would reveal a
/// missing flag.
#[test]
fn a_commit_is_a_durable_write() {
    assert_eq!([Step::Commit, Step::Write].map(Step::write_flags), [libc::RWF_DSYNC, 0]);
}

/// A ring outlives its process by tens of milliseconds. The directory must stay locked exactly as
/// long as the kernel has an operation on one of its files. The segment is a pipe here, so the test
/// controls when the operation completes.
#[test]
fn an_operation_in_flight_keeps_the_directory_locked() {
    use rustix::fs::{CWD, Mode, mkfifoat};
    let Ok(mut ring) = probe() else {
        return writeln!(io::stderr(), "skipped: io_uring cannot be used here").unwrap();
    };
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().to_owned();
    let directory = Directory::open(&path).unwrap();
    let area = Area::Segment(1);
    let pipe = path.join(AreaName(area).to_string());
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    let file = directory.file(area).unwrap();
    begin_poll(&mut ring, &file).unwrap();
    drop((file, directory)); // Close all descriptors, as a killed process would.

    assert!(matches!(Directory::open(&path), Err(EngineError::Locked { .. })));
    std::fs::write(&pipe, "ends it").unwrap();
    ring.submit_and_wait(1).unwrap();
    assert!(Directory::open(&path).is_ok());
}
