//! The queue and the thread of one sink.
//!
//! A full queue drops its oldest lines, so the last lines before an exit are kept.
//!
//! **Invariant.** Every line that is pushed is written, queued or counted as dropped. The lock is
//! never held during I/O or while logging.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use evenkeel_runtime::clock;
use tracing::{info, warn};

use super::record::Record;
use super::{AUDIT_SINK, AUDIT_TARGET, lock};

/// Maximum memory of the lines that wait in one queue, in bytes.
const QUEUE_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Memory at which a batch takes no further line, in bytes.
const BATCH_SIZE_MAX: usize = 256 * 1024;
/// The delay after a failed write doubles from the first of these to the second.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// Minimum time between two reports of the same kind, in microseconds. A report is itself a line,
/// which may fail or displace another.
const REPORT_INTERVAL_US: u64 = 10_000_000;

/// The destination of a sink. Its methods may block.
pub(super) trait Output: Send {
    /// Returns the most records that one `write` may get.
    fn batch_count_max(&self) -> usize {
        1
    }

    fn write(&mut self, records: &[Arc<Record>]) -> Result<(), WriteError>;

    /// Makes the next `write` open its file or connection again.
    fn reopen(&mut self) {}
}

/// The reason why records were not written.
#[derive(Debug)]
pub(super) enum WriteError {
    /// Writing the same records again may succeed.
    Temporary(String),
    /// The same, but the destination asks for a delay.
    Throttled { delay: Duration, reason: String },
    /// The destination will never accept `count` of the records.
    Rejected { count: usize, reason: String },
}

/// The side of a sink that other threads use.
pub(super) struct Sink {
    pub name: &'static str,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    records: VecDeque<Arc<Record>>,
    /// The sum of `Record::size` over `records`.
    size: usize,
    dropped_count: u64,
    /// Whether the thread has taken records and has not finished with them.
    is_writing: bool,
    /// Whether the thread waits before it repeats a failed write.
    is_backing_off: bool,
    must_reopen: bool,
}

/// The thread of a sink.
struct Writer {
    sink: Arc<Sink>,
    output: Box<dyn Output>,
    /// Whether a failure is reported and its end is not.
    is_failing: bool,
    /// The dropped lines that are already reported.
    reported_count: u64,
    /// The earliest times of the next reports, on the monotonic clock.
    failure_report_us: u64,
    drop_report_us: u64,
}

impl Sink {
    pub(super) fn start(name: &'static str, output: Box<dyn Output>) -> io::Result<Arc<Sink>> {
        let sink = Arc::new(Sink { name, queue: Mutex::default(), changed: Condvar::new() });
        let writer = Writer {
            sink: Arc::clone(&sink),
            output,
            is_failing: false,
            reported_count: 0,
            failure_report_us: 0,
            drop_report_us: 0,
        };
        std::thread::Builder::new().name(format!("log-{name}")).spawn(|| writer.run())?;
        Ok(sink)
    }

    pub(super) fn push(&self, record: &Arc<Record>) {
        let mut queue = lock(&self.queue);
        queue.size += record.size();
        queue.records.push_back(Arc::clone(record));
        while QUEUE_SIZE_MAX < queue.size && queue.pop().is_some() {
            queue.dropped_count += 1;
        }
        if !queue.is_writing {
            self.changed.notify_all();
        }
    }

    pub(super) fn dropped_count(&self) -> u64 {
        lock(&self.queue).dropped_count
    }

    pub(super) fn reopen(&self) {
        lock(&self.queue).must_reopen = true;
        self.retry_now();
    }

    /// Ends the delay after a failed write.
    pub(super) fn retry_now(&self) {
        lock(&self.queue).is_backing_off = false;
        self.changed.notify_all();
    }

    /// Waits until all lines are written, a write has failed, or `timeout` has passed.
    pub(super) fn wait_until_written(&self, timeout: Duration) {
        let is_busy = |it: &mut Queue| (it.is_writing || it.size > 0) && !it.is_backing_off;
        drop(self.changed.wait_timeout_while(lock(&self.queue), timeout, is_busy));
    }

    /// Returns the next records. It returns none if `timeout` passes first.
    fn take(&self, count_max: usize, timeout: Duration) -> Vec<Arc<Record>> {
        let mut queue = lock(&self.queue);
        if queue.records.is_empty() {
            queue.is_writing = false;
            self.changed.notify_all();
            let waited = self.changed.wait_timeout_while(queue, timeout, |it| it.size == 0);
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        queue.is_writing = true;
        let mut batch = Vec::new();
        let size = queue.size;
        while batch.len() < count_max && size - queue.size < BATCH_SIZE_MAX {
            let Some(record) = queue.pop() else { break };
            batch.push(record);
        }
        batch
    }

    fn back_off(&self, delay: Duration) {
        let mut queue = lock(&self.queue);
        queue.is_backing_off = true;
        self.changed.notify_all();
        let waited = self.changed.wait_timeout_while(queue, delay, |it| it.is_backing_off);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_backing_off = false;
    }
}

impl Queue {
    fn pop(&mut self) -> Option<Arc<Record>> {
        self.records.pop_front().inspect(|record| self.size -= record.size())
    }
}

impl Writer {
    fn run(mut self) {
        let mut is_working = true;
        loop {
            let timeout = Duration::from_micros(REPORT_INTERVAL_US);
            let batch = self.sink.take(self.output.batch_count_max(), timeout);
            if !batch.is_empty() {
                is_working = self.write(&batch);
            }
            if is_working {
                self.report_dropped_lines();
            }
        }
    }

    /// Writes until the records are accepted or rejected. Returns whether they were accepted.
    fn write(&mut self, batch: &[Arc<Record>]) -> bool {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            if std::mem::take(&mut lock(&self.sink.queue).must_reopen) {
                self.output.reopen();
            }
            match self.output.write(batch) {
                Ok(()) => {
                    if std::mem::take(&mut self.is_failing) {
                        info!(sink = self.sink.name, "a log sink works again");
                    }
                    return true;
                }
                Err(WriteError::Rejected { count, reason }) => {
                    lock(&self.sink.queue).dropped_count += count as u64;
                    self.report_failure(&reason, "a log sink rejects lines; dropping them");
                    return false;
                }
                Err(WriteError::Throttled { delay, reason }) => {
                    self.report_failure(&reason, "cannot write to a log sink; retrying");
                    self.sink.back_off(delay);
                }
                Err(WriteError::Temporary(reason)) => {
                    self.report_failure(&reason, "cannot write to a log sink; retrying");
                    self.sink.back_off(delay);
                    delay = (2 * delay).min(RETRY_DELAY_MAX);
                }
            }
        }
    }

    fn report_failure(&mut self, error: &str, message: &str) {
        if !self.is_failing && is_due(&mut self.failure_report_us) {
            self.is_failing = true;
            warn!(sink = self.sink.name, error, "{message}");
        }
    }

    fn report_dropped_lines(&mut self) {
        let sink = self.sink.name;
        let count = self.sink.dropped_count() - self.reported_count;
        if count > 0 && is_due(&mut self.drop_report_us) {
            self.reported_count += count;
            match sink {
                // A reader of the audit file must see that it is incomplete.
                AUDIT_SINK => warn!(
                    target: AUDIT_TARGET, event = "lines_dropped", sink, count,
                    "a log sink dropped lines"
                ),
                _ => warn!(sink, count, "a log sink dropped lines"),
            }
        }
    }
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> WriteError {
        WriteError::Temporary(error.to_string())
    }
}

/// Returns whether the time has come, and then moves it one interval ahead.
fn is_due(due_us: &mut u64) -> bool {
    let now_us = clock::monotonic_us();
    let is_due = *due_us <= now_us;
    if is_due {
        *due_us = now_us + REPORT_INTERVAL_US;
    }
    is_due
}
