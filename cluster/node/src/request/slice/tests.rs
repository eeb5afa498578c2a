use bytes::Bytes;

use futures_util::FutureExt;

use super::*;

/// Returns what the client would receive now.
fn sent(ticket: &mut Ticket, protocol: Protocol) -> Option<BytesMut> {
    let mut output = BytesMut::new();
    let context = Context::from_waker(Waker::noop());
    let Poll::Ready(reply) = ticket.poll_into(&context, protocol, &mut output) else { return None };
    reply.inspect(|reply| reply.encode(protocol, &mut output));
    Some(output)
}

#[test]
fn a_reply_from_a_peer_reaches_the_client_in_its_protocol() {
    let long = Reply::bulk(vec![7; ENCODED_SIZE_MAX]);
    let map = Reply::Map(vec![(Reply::bulk("field"), Reply::Null)]);
    let plain = [Reply::OK, Reply::Integer(-1), Reply::bulk("value"), Reply::Null];
    let others = [long, map, Reply::NullArray, Reply::Double(0.5), Reply::error("ERR no")];

    let mut slice = OpenSlice::default();
    for reply in plain.iter().chain(&others) {
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let (mut ticket, responder) = slice.add(None);
            assert_eq!(sent(&mut ticket, protocol), None);

            responder.answer_encoded(&reply::encode(reply));
            let mut expected = BytesMut::new();
            reply.encode(protocol, &mut expected);
            assert_eq!(sent(&mut ticket, protocol), Some(expected));
        }
    }
}

#[test]
fn each_command_keeps_its_request_and_its_reply_across_slices() {
    let mut slice = OpenSlice::default();
    let arguments = |number: usize| [Bytes::from("GET"), number.to_string().into()];
    let add = |number| slice.add(Some(List::of(&arguments(number))));
    let (tickets, responders): (Vec<_>, Vec<_>) = (0..3 * COMMAND_COUNT_MAX).map(add).unzip();

    for (number, responder) in responders.into_iter().enumerate().rev() {
        assert_eq!(EncodedWork::arguments_of(&responder.request()), arguments(number));
        responder.answer_encoded(format!(":{number}\r\n").as_bytes());
    }
    for (ticket, number) in tickets.into_iter().zip(0..) {
        assert_eq!(ticket.now_or_never(), Some(Reply::Integer(number)));
    }
    let slice = slice.slice.unwrap();
    assert_eq!(slice.borrow().commands.capacity(), 0, "an idle connection keeps no long slice");
}

#[test]
fn a_repeated_command_gets_only_the_reply_of_its_second_attempt() {
    for answers_first in [false, true] {
        let (mut ticket, first) = OpenSlice::default().add(None);
        let hold = first.hold();
        let mut first = Some(first);
        first.take_if(|_| answers_first).into_iter().for_each(|it| it.answer(Reply::Integer(1)));
        assert_eq!((&mut ticket).now_or_never(), None);

        let second = hold.repeat();
        first.into_iter().for_each(|it| it.answer(Reply::Integer(1)));
        assert_eq!((&mut ticket).now_or_never(), None);
        second.answer(Reply::Integer(2));
        assert_eq!(ticket.now_or_never(), Some(Reply::Integer(2)));
    }
}

#[test]
fn each_side_learns_that_the_other_is_gone() {
    let (ticket, _) = OpenSlice::default().add(None);
    assert_eq!(ticket.now_or_never(), Some(stopping_error()));

    let (_, responder) = OpenSlice::default().add(None);
    let never_polled = async { unreachable!("the command of a closed connection has started") };
    assert_eq!(responder.answer_with(never_polled).now_or_never(), Some(()));
}
