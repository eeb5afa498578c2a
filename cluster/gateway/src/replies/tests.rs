use std::task::Waker;

use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::*;

/// Queues a pending reply and returns the sender that completes it.
fn push_pending(replies: &mut Replies, suppressed: bool) -> oneshot::Sender<Reply> {
    let (sender, receiver) = oneshot::channel();
    let future = Box::pin(async move { receiver.await.expect("the test sends a reply") });
    let record = CommandRecord {
        position: 0,
        command: 0,
        keyspace: 0,
        started_us: 0,
        size: 10,
        argument_count: 1,
        argument: SmallVec::new(),
    };
    replies.push_pending(Source::Future(future), Protocol::Resp2, suppressed, record);
    sender
}

fn write(replies: &mut Replies, text: &'static str) {
    replies.write(|output| Reply::simple(text).encode(Protocol::Resp2, output));
}

fn poll(replies: &mut Replies) -> Vec<String> {
    let mut completed = Vec::new();
    replies.poll(
        &mut Context::from_waker(Waker::noop()),
        &PipelineOrder::new(),
        usize::MAX,
        |_, encoded| {
            completed.push(String::from_utf8_lossy(encoded).into_owned());
        },
    );
    completed
}

fn sent(replies: &mut Replies) -> String {
    let mut output = BytesMut::new();
    replies.take_output(&mut output);
    String::from_utf8_lossy(&output).into_owned()
}

/// Queues six replies and completes the pending ones in reverse order.
#[test]
fn replies_are_sent_in_pipeline_order() {
    let mut replies = Replies::default();
    write(&mut replies, "a");
    let b = push_pending(&mut replies, false);
    write(&mut replies, "c");
    write(&mut replies, "d");
    let e = push_pending(&mut replies, false);
    write(&mut replies, "f");
    assert_eq!(sent(&mut replies), "+a\r\n");
    assert_eq!((replies.pending_count(), replies.pending_size(), replies.size()), (2, 20, 12));

    e.send(Reply::simple("e")).expect("the receiver is alive");
    assert_eq!(poll(&mut replies), ["+e\r\n"]);
    assert!(!replies.has_output(), "b is still pending");

    b.send(Reply::simple("b")).expect("the receiver is alive");
    assert_eq!(poll(&mut replies), ["+b\r\n"]);
    assert_eq!(sent(&mut replies), "+b\r\n+c\r\n+d\r\n+e\r\n+f\r\n");
    assert_eq!((replies.pending_count(), replies.pending_size(), replies.size()), (0, 0, 0));
}

#[test]
fn suppressed_reply_is_counted_but_not_sent() {
    let mut replies = Replies::default();
    let suppressed = push_pending(&mut replies, true);
    write(&mut replies, "next");
    suppressed.send(Reply::error("ERR suppressed")).expect("the receiver is alive");
    assert_eq!(poll(&mut replies), ["-ERR suppressed\r\n"]);
    assert_eq!(sent(&mut replies), "+next\r\n");
}

#[test]
fn poll_does_nothing_without_pending_replies() {
    let mut replies = Replies::default();
    write(&mut replies, "a");
    let mut context = Context::from_waker(Waker::noop());
    assert!(!replies.poll(&mut context, &PipelineOrder::new(), usize::MAX, |_, _| unreachable!(
        "nothing is pending"
    )));
    assert!(replies.has_output());
}

#[test]
fn a_backlog_is_sent_in_order_and_freed_buffer_by_buffer() {
    let mut replies = Replies::default();
    for byte in 0..4 {
        let reply = Reply::Bulk(vec![byte; FULL_SIZE_MIN].into());
        replies.write(|output| encode(&reply, Protocol::Resp2, usize::MAX, output));
    }
    for byte in 0..4 {
        let left = usize::from(4 - byte) * FULL_SIZE_MIN;
        assert!((left..left + 100).contains(&replies.allocated_size()), "{byte}");
        let mut output = BytesMut::new();
        assert!(replies.has_output() && replies.take_output(&mut output));
        assert_eq!(output[100], byte);
    }
    assert_eq!((replies.size(), replies.has_output()), (0, false));
}

#[test]
fn replies_wait_only_for_the_rest_of_their_own_batch() {
    let mut replies = Replies::default();
    write(&mut replies, "a");
    let second = push_pending(&mut replies, false);
    replies.end_batch();
    write(&mut replies, "c");
    let _fourth = push_pending(&mut replies, false);
    replies.end_batch();
    assert!(replies.expects_more());
    second.send(Reply::simple("b")).unwrap();
    poll(&mut replies);
    assert!(!replies.expects_more());
    assert_eq!(sent(&mut replies), "+a\r\n+b\r\n+c\r\n");
}

#[test]
fn replies_wait_for_commands_of_their_batch_that_run_one_at_a_time() {
    let mut replies = Replies::default();
    let first = push_pending(&mut replies, false);
    replies.pause_batch();
    first.send(Reply::simple("a")).unwrap();
    poll(&mut replies);
    assert!(replies.expects_more());
    let second = push_pending(&mut replies, false);
    replies.end_batch();
    assert!(replies.expects_more());
    second.send(Reply::simple("b")).unwrap();
    poll(&mut replies);
    assert!(!replies.expects_more());
    assert_eq!(sent(&mut replies), "+a\r\n+b\r\n");
}

#[test]
fn a_timeout_after_the_disconnect_stops_the_later_commands() {
    for (is_disconnected, completed_count) in [(false, 2), (true, 1)] {
        let mut replies = Replies::default();
        let senders = [(); 2].map(|()| push_pending(&mut replies, false));
        let answers = [Reply::Error("TIMEOUT the outcome is unknown".to_owned()), Reply::OK];
        senders.into_iter().zip(answers).for_each(|(sender, reply)| sender.send(reply).unwrap());

        let order = PipelineOrder::new();
        if is_disconnected {
            order.client().record_disconnect();
        }
        replies.poll(&mut Context::from_waker(Waker::noop()), &order, usize::MAX, |_, _| ());
        assert_eq!(replies.pending_count(), 2 - completed_count);
    }
}
