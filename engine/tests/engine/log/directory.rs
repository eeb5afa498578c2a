//! Tests of the production disk backends on a real directory.

use std::cell::RefCell;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;
use std::{future::Future, pin::pin, sync::Arc, task::Poll, task::Wake};

use crate::model::{Replayed, identity};
use evenkeel_engine::disk::{
    Area, BLOCK_SIZE, Backend, Buffer, Completion, DirectoryState, Disk, Operation, Ticket,
    directory_state, open_disk, open_disk_with,
};
use evenkeel_engine::inspect::{Finding, inspect};
use evenkeel_engine::{Engine, EngineError, Event, Options, Record, RecordKind, Sequence};

/// Returns a path that does not exist yet, and the directory that has it until it is dropped.
fn new_path() -> (PathBuf, tempfile::TempDir) {
    // Use the target directory, because /tmp may be a memory file system.
    let parent = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a new directory");
    (parent.path().join("data"), parent)
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park_timeout(Duration::from_secs(20)),
        }
    }
}

async fn next(engine: &mut Engine) -> Vec<Event> {
    let mut events = Vec::new();
    std::future::poll_fn(|context| engine.poll(context, &mut events))
        .await
        .expect("no disk faults");
    events
}

/// Writes to stderr directly, because the test runner captures `println!`.
fn skipped(why: &str) {
    std::io::stderr().write_all(format!("skipped: {why}\n").as_bytes()).expect("stderr is open");
}

/// Opens a backend. If the system denies io_uring, prints a notice and returns `None`.
fn disk(path: &Path, backend: Backend) -> Option<Box<dyn Disk>> {
    match open_disk_with(path, backend) {
        Ok(disk) => Some(disk),
        Err(EngineError::Folder { source, .. }) if backend == Backend::IoUring => {
            skipped(&format!("io_uring cannot be used here: {source}"));
            None
        }
        Err(error) => panic!("{error}"),
    }
}

fn options() -> Options {
    Options { segment_size: 4 * 1024 * 1024, ..Options::default() }
}

fn record(position: u64, payload: &[u8]) -> Record<'_> {
    let kind = RecordKind::Entry;
    let stream = 1;
    let stamp = [1, 2];
    Record { kind, stream, position, stamp, commit: 0, payload }
}

/// Writes values of many sizes over several segments and reads them after a crash and after a clean
/// stop.
fn check_backend(backend: Backend) {
    let (dir, _parent) = new_path();
    let Some(first) = disk(&dir, backend) else { return };
    println!("{}", first.name());
    let payloads: Vec<Vec<u8>> =
        (0..60_u64).map(|i| vec![i as u8 + 1; (i * i * i * 5 % 1_000_000) as usize]).collect();
    block_on(async {
        let mut engine =
            Engine::create(first, options(), identity()).await.expect("a new directory");
        let mut last = Sequence(0);
        for (position, payload) in payloads.iter().enumerate() {
            let (sequence, location) =
                engine.append(&record(position as u64, payload)).expect("free space");
            let early = engine.read(location);
            let events = next(&mut engine).await;
            assert!(
                events.contains(&Event::Read { ticket: early, result: Ok(payload.clone().into()) })
            );
            last = sequence;
        }
        while engine.durable() < last {
            next(&mut engine).await;
        }
        // Dropping the engine without closing it looks like a crash.
    });
    for clean in [false, true] {
        let again = disk(&dir, backend).expect("the backend was available before");
        let mut replayed = Replayed::default();
        block_on(async {
            let (mut engine, opened) =
                Engine::open(again, options(), &mut replayed).await.expect("an intact log");
            assert_eq!(opened.clean, clean);
            assert!(!opened.torn);
            for ((_, payload, location), expected) in replayed.0.iter().zip(&payloads) {
                assert_eq!(payload, expected);
                let ticket = engine.read(*location);
                let events = next(&mut engine).await;
                let result = Ok(expected.clone().into());
                assert_eq!(events, [Event::Read { ticket, result }]);
            }
            assert_eq!(engine.status().device_reads, payloads.len() as u64);
            engine.close().await.expect("no disk faults");
        });
        assert_eq!(replayed.0.len(), payloads.len());
    }
}

/// Records the size of each commit to a segment.
struct Recording(Box<dyn Disk>, Rc<RefCell<Vec<usize>>>);

impl Disk for Recording {
    fn areas(&mut self) -> std::io::Result<Vec<(Area, u64)>> {
        self.0.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        if let Operation::Commit { area: Area::Segment(_), buffer, .. } = &operation {
            self.1.borrow_mut().push(buffer.len());
        }
        self.0.submit(ticket, operation);
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        self.0.poll(context, completions)
    }

    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn has_slow_first_writes(&self) -> bool {
        self.0.has_slow_first_writes()
    }
}

#[test]
fn only_a_series_of_small_commits_is_padded() {
    let (dir, _parent) = new_path();
    let recorded = Rc::new(RefCell::default());
    let disk = Box::new(Recording(open_disk(&dir).unwrap(), Rc::clone(&recorded)));
    let options = Options { compress: false, ..options() };
    block_on(async {
        let mut engine = Engine::create(disk, options, identity()).await.unwrap();
        recorded.take();
        for position in 0..90 {
            let is_small = position < 70 || position % 2 == 1;
            let payload = vec![7; if is_small { 100 } else { 60_000 }];
            let (sequence, _) = engine.append(&record(position, &payload)).unwrap();
            while engine.durable() < sequence {
                next(&mut engine).await;
            }
        }
        let blocks = Vec::from_iter(recorded.take().iter().map(|size| size / BLOCK_SIZE));
        let alternating = [15, 1].repeat(10);
        assert_eq!(blocks, [&[1; 4][..], &[64], &[1; 63], &[64], &[1], &alternating].concat());
        engine.close().await.unwrap();
    });
    let mut replayed = Replayed::default();
    block_on(Engine::open(open_disk(&dir).unwrap(), self::options(), &mut replayed)).unwrap();
    assert_eq!(replayed.0.len(), 90);
}

/// Submits all operations at once, every third as background I/O.
fn flood(disk: &mut dyn Disk, operations: impl Iterator<Item = Operation>) {
    for (number, operation) in (0..).zip(operations) {
        match number % 3 {
            2 => disk.submit_background(Ticket(number), operation),
            _ => disk.submit(Ticket(number), operation),
        }
    }
}

/// Waits for `count` completions and returns them in ticket order.
fn completions(disk: &mut dyn Disk, count: u8) -> Vec<Completion> {
    let mut completed = Vec::new();
    while completed.len() < usize::from(count) {
        block_on(std::future::poll_fn(|context| disk.poll(context, &mut completed)));
    }
    completed.sort_by_key(|completion| completion.ticket);
    completed
}

/// Every operation completes exactly once, even if there are more of each class than the ring holds
/// and the disk is dropped with writes in flight.
#[test]
fn a_flood_of_operations_of_every_class_completes() {
    const COUNT: u8 = 250;
    let area = Area::Segment(1);
    let offset = |block: u8| u64::from(block) * BLOCK_SIZE as u64;
    let write = |block: u8| {
        let offset = offset(block);
        let mut buffer = Buffer::zeroed(BLOCK_SIZE);
        buffer.fill(block + 1);
        match block % 4 {
            0 => Operation::Commit { area, offset, buffer },
            _ => Operation::Write { area, offset, buffer },
        }
    };
    let read =
        |block| Operation::Read { area, offset: offset(block), buffer: Buffer::zeroed(BLOCK_SIZE) };
    for backend in [Backend::IoUring, Backend::ThreadPool] {
        let (dir, _parent) = new_path();
        let Some(mut first) = disk(&dir, backend) else { continue };
        first.submit(Ticket(0), Operation::Create { area, size: offset(COUNT) });
        assert!(completions(&mut *first, 1)[0].result.is_ok());
        flood(&mut *first, (0..COUNT).map(write));
        drop(first);
        let mut again = disk(&dir, backend).expect("the backend was available before");
        flood(&mut *again, (0..COUNT).map(read));
        for (block, completion) in (0..COUNT).zip(completions(&mut *again, COUNT)) {
            let found = completion.buffer.expect("a read returns its buffer");
            assert!(found.iter().all(|&byte| byte == block + 1), "{backend:?}: block {block}");
        }
    }
}

#[test]
fn io_uring_stores_and_returns_data() {
    check_backend(Backend::IoUring);
}

#[test]
fn the_thread_pool_stores_and_returns_data() {
    check_backend(Backend::ThreadPool);
}

#[test]
fn a_directory_is_locked_by_one_process_at_a_time() {
    let (dir, _parent) = new_path();
    let first = open_disk(&dir).expect("a new directory");
    let error = open_disk(&dir).err().expect("the directory is locked");
    assert!(matches!(error, EngineError::Locked { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains(&*dir.to_string_lossy()) && text.contains("in use"), "{text}");
    drop(first);
    open_disk(&dir).expect("the lock was released");
}

#[test]
fn a_foreign_directory_is_recognized() {
    let (dir, _parent) = new_path();
    let state = || directory_state(&dir, &[]).expect("the directory is readable");
    assert_eq!(state(), DirectoryState::Empty);
    fs::create_dir_all(dir.join("lost+found")).expect("a directory");
    assert_eq!(state(), DirectoryState::Empty);
    fs::write(dir.join("thesis.tex"), "precious").expect("a file");
    fs::write(dir.join("segment-1.log"), "a foreign file").expect("a foreign file");
    assert_eq!(state(), DirectoryState::Foreign);
    let engine = block_on(Engine::create(open_disk(&dir).expect("free"), options(), identity()));
    drop(engine.expect("`create` ignores foreign files"));
    assert_eq!(state(), DirectoryState::Evenkeel);
    let kept = fs::read_to_string(dir.join("thesis.tex")).expect("the file still exists");
    assert_eq!(kept, "precious");
}

#[test]
fn a_file_in_place_of_the_directory_is_a_clear_error() {
    let (dir, _parent) = new_path();
    fs::write(&dir, "a file").expect("a file");
    let error = open_disk(&dir).err().expect("not a directory");
    assert!(error.to_string().contains(&*dir.to_string_lossy()), "{error}");
    fs::remove_file(&dir).expect("the file exists");
}

#[test]
fn an_incomplete_segment_is_removed() {
    let (dir, _parent) = new_path();
    let disk = open_disk(&dir).expect("a new directory");
    drop(block_on(Engine::create(disk, options(), identity())).expect("a new directory"));
    let incomplete = dir.join("segment-00000002.log.creating");
    fs::write(&incomplete, "zeros, some").expect("a file");
    let disk = open_disk(&dir).expect("free");
    let mut replayed = Replayed::default();
    block_on(Engine::open(disk, options(), &mut replayed)).expect("an intact log");
    assert!(!incomplete.exists());
}

#[test]
fn inspection_reports_content_and_corruption() {
    let (dir, _parent) = new_path();
    let disk = open_disk(&dir).expect("a new directory");
    block_on(async {
        let mut engine =
            Engine::create(disk, options(), identity()).await.expect("a new directory");
        for position in 1..=3 {
            engine.append(&record(position, b"value")).expect("free space");
            while engine.durable() < Sequence(position) {
                next(&mut engine).await;
            }
        }
        engine.close().await.expect("no disk faults");
    });
    let findings_now = || {
        let mut findings = Vec::new();
        inspect(&dir, &mut |finding| findings.push(finding)).expect("the directory is readable");
        findings
    };
    let intact = findings_now();
    let [
        Finding::Superblock { content: Ok(first), .. },
        Finding::Superblock { content: Ok(second), .. },
        Finding::Segment { segment: 1, size: 4_194_304 },
        rest @ ..,
    ] = &intact[..]
    else {
        panic!("{intact:?}")
    };
    assert!(first.clean && second.clean && first.identity == identity());
    let records: Vec<u64> = rest
        .iter()
        .filter_map(|finding| match finding {
            Finding::Record(record) => Some(record.position),
            _ => None,
        })
        .collect();
    assert_eq!(records, [1, 2, 3]);
    let unused = Finding::Unused { segment: 1, offset: 12_288, size: 4_194_304 - 12_288 };
    assert_eq!(rest.last(), Some(&unused));
    assert!(!intact.iter().any(|finding| matches!(finding, Finding::Damage { .. })));

    let path = dir.join("segment-00000001.log");
    let mut bytes = fs::read(&path).expect("the file exists");
    bytes[4096] ^= 1;
    fs::write(&path, bytes).expect("the file is writable");
    let damage = Finding::Damage { segment: 1, offset: 4096, size: 4096, torn: false };
    assert!(findings_now().contains(&damage), "{:?}", findings_now());

    // A recycled file that is not yet reused has a new number and a zeroed first block.
    let mut bytes = fs::read(&path).expect("the file exists");
    bytes[..4096].fill(0);
    fs::write(dir.join("segment-00000009.log"), bytes).expect("the file is writable");
    assert_eq!(
        findings_now().last(),
        Some(&Finding::Unused { segment: 9, offset: 0, size: 4_194_304 })
    );

    // A running node removes a segment while the superblock is being inspected.
    let inspected = inspect(&dir, &mut |_| drop(fs::remove_file(&path)));
    inspected.expect("a removed file is skipped");
}

/// Only a copy-on-write file system such as btrfs keeps the flag, so the test skips others.
#[test]
fn new_files_are_overwritten_in_place() {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    let (dir, _parent) = new_path();
    block_on(Engine::create(open_disk(&dir).unwrap(), options(), identity())).unwrap();
    let has_flag =
        |file: &fs::File| ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW));
    let files: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    let probe = fs::File::create(dir.join("probe")).unwrap();
    if ioctl_setflags(&probe, IFlags::NOCOW).is_err() || !has_flag(&probe) {
        return skipped("this file system has no copy-on-write flag");
    }
    assert!(files.iter().all(|path| has_flag(&fs::File::open(path).unwrap())), "{files:?}");
}
