//! Runs the buffers and wake queues of the I/O threads under loom, which reports a lost wake-up as a deadlock.
#![cfg(not(madsim))]
#![expect(clippy::unwrap_used, reason = "tests and their helper functions fail by panicking")]

use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use loom::sync::{Mutex, Notify};

use self::pipe::{AHEAD_SIZE, Pipe, PipeReader, PipeWriter, Queues};

#[path = "../src/production/io_threads/pipe.rs"]
mod pipe;
#[path = "../src/production/io_threads/wake_queue.rs"]
mod wake_queue;

struct Scheduled(AtomicBool, Arc<Notify>);

impl Wake for Scheduled {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
        self.1.notify();
    }
}

/// Polls each of two tasks only when its own waker was called.
fn run(task: impl Future<Output = ()>, queues: impl Fn(&Context<'_>) -> Poll<()>) {
    let notify = Arc::new(Notify::new());
    let mut task = pin!(task);
    let mut is_done = false;
    let tasks = [(); 2].map(|()| Arc::new(Scheduled(true.into(), Arc::clone(&notify))));
    let wakers = tasks.clone().map(Waker::from);
    loop {
        if tasks[1].0.swap(false, Ordering::SeqCst) {
            assert!(queues(&Context::from_waker(&wakers[1])).is_pending());
        } else if is_done {
            return;
        } else if tasks[0].0.swap(false, Ordering::SeqCst) {
            is_done = task.as_mut().poll(&mut Context::from_waker(&wakers[0])).is_ready();
        } else {
            notify.wait();
        }
    }
}

fn check(
    on_node: impl AsyncFn(PipeReader, PipeWriter) + Send + Sync + 'static,
    on_io_thread: impl AsyncFn(&Pipe) + Copy + Send + Sync + 'static,
) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let queues = Arc::<Queues>::default();
        let (pipe, reader, writer) = Pipe::open(&queues);
        let other = Arc::clone(&queues);
        let thread =
            loom::thread::spawn(move || run(on_io_thread(&pipe), |it| other.poll_on_io_thread(it)));
        run(on_node(reader, writer), |it| queues.poll_on_node(it));
        thread.join().unwrap();
    });
}

async fn until(mut holds: impl FnMut(&Context<'_>) -> bool) {
    poll_fn(|context| if holds(context) { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[test]
fn input_passes_a_full_buffer_in_order() {
    check(
        async |reader, _writer| {
            let mut buffer = vec![0; AHEAD_SIZE];
            for expected in [(AHEAD_SIZE, 1), (1, 2), (0, 2)] {
                let size = poll_fn(|it| reader.poll_read(it, &mut buffer[..])).await.unwrap();
                assert_eq!((size, buffer[0]), expected);
            }
        },
        async |pipe| {
            pipe.add_input(&[1; AHEAD_SIZE]);
            until(|it| pipe.exchange(it, &mut Vec::new()).read_size != 0).await;
            pipe.add_input(&[2]);
            pipe.end_input(Ok(()));
        },
    );
}

#[test]
fn output_is_complete_before_the_end() {
    check(
        async |_reader, writer| {
            for bytes in [&[1; AHEAD_SIZE + 1][..], &[2]] {
                poll_fn(|it| writer.poll_write(it, &[IoSlice::new(bytes)])).await.unwrap();
                poll_fn(|it| writer.poll_flush(it)).await.unwrap();
            }
            writer.shutdown();
        },
        async |pipe| {
            let mut sent = Vec::new();
            let mut chunk = Vec::new();
            until(|context| {
                loop {
                    let demand = pipe.exchange(context, &mut chunk);
                    if chunk.is_empty() {
                        assert!(
                            !demand.is_output_complete
                                || demand.is_flushed && sent[AHEAD_SIZE..] == [1, 2]
                        );
                        return demand.is_dropped && demand.is_output_complete;
                    }
                    sent.append(&mut chunk);
                }
            })
            .await;
        },
    );
}

#[test]
fn an_error_ends_a_waiting_write() {
    check(
        async |_reader, writer| {
            let _may_fail =
                poll_fn(|it| writer.poll_write(it, &[IoSlice::new(&[1; AHEAD_SIZE + 1])])).await;
            assert_eq!(
                poll_fn(|it| writer.poll_flush(it)).await.unwrap_err().kind(),
                ErrorKind::BrokenPipe
            );
        },
        async |pipe| pipe.end_output(ErrorKind::BrokenPipe),
    );
}
