use super::*;

fn now(entry: Entry) -> Permit {
    match entry {
        Entry::Now(turn) => turn,
        Entry::Later(_) => panic!("somebody stands in the way"),
    }
}

fn later(entry: Entry) -> oneshot::Receiver<Permit> {
    match entry {
        Entry::Now(_) => panic!("nobody stands in the way"),
        Entry::Later(receiver) => receiver,
    }
}

fn asked(order: &PipelineOrder, group: u32) -> ReadInterval {
    ReadInterval::at(group, order.now())
}

/// Goal: SET, GET, SET in one pipeline: the GET sees the first write and not the second.
#[test]
fn kinds_take_turns_in_the_order_they_came() {
    let order = PipelineOrder::new();
    let first = now(order.enter(Kind::Write, Slots::None));
    let beside = now(order.enter(Kind::Write, Slots::None));
    let mut read = later(order.enter(Kind::Read, Slots::None));
    let mut write = later(order.enter(Kind::Write, Slots::None));
    drop(first);
    assert!(read.try_recv().is_err());
    drop(beside);
    let reading = read.try_recv().expect("all writes before it have ended");
    assert!(write.try_recv().is_err());
    drop(reading);
    drop(write.try_recv().expect("the read before it has ended"));
    drop(now(order.enter(Kind::Read, Slots::None)));
}

/// Goal: of two reads of one pipeline the later one never tells of an older state. Method: the first is asked again
/// after the second has its answer.
#[test]
fn a_read_ends_after_those_before_it_and_is_asked_again_if_they_were_asked_later() {
    let order = PipelineOrder::new();
    let first = now(order.enter(Kind::Read, Slots::None));
    let second = now(order.enter(Kind::Read, Slots::None));
    let (_, of_second) = (asked(&order, 1), asked(&order, 1));
    assert!(first.reads_before().is_none() && !order.is_idle());
    let mut ended = second.reads_before().expect("the first has not ended");
    let again = asked(&order, 1);
    assert!(first.ends_in_order(again) && ended.try_recv().is_err());
    drop(first);
    assert!(ended.try_recv().is_ok() && !second.has_reads_before());
    assert!(!second.ends_in_order(of_second));
    assert!(second.ends_in_order(asked(&order, 1)));
    drop(second);
    let (first, second) =
        (now(order.enter(Kind::Read, Slots::None)), now(order.enter(Kind::Read, Slots::None)));
    let [early, other, late] = [1, 2, 2].map(|group| asked(&order, group));
    assert!(first.parts_end_in_order(&[early, late]), "nobody was before it");
    drop(first);
    assert!(!second.parts_end_in_order(&[other]), "it was asked before the other's last part");
    drop(second);
    assert!(order.shared.borrow().reads.is_empty() && order.is_idle());
}

#[test]
fn who_runs_alone_waits_for_all_and_is_waited_for() {
    let order = PipelineOrder::new();
    let first = now(order.enter(Kind::Alone, Slots::None));
    let mut second = later(order.enter(Kind::Alone, Slots::None));
    let mut third = later(order.enter(Kind::Alone, Slots::None));
    assert!(!order.is_idle() && !order.reads_may_run());
    drop(first);
    let running = second.try_recv().expect("the one before it has ended");
    assert!(third.try_recv().is_err());
    drop(running);
    drop(third.try_recv().expect("the one before it has ended"));
    assert!(order.is_idle());
}

#[test]
fn a_command_that_gave_up_does_not_block_those_behind_it() {
    let order = PipelineOrder::new();
    let write = now(order.enter(Kind::Write, Slots::None));
    drop(later(order.enter(Kind::Read, Slots::None)));
    let mut last = later(order.enter(Kind::Write, Slots::None));
    drop(write);
    assert!(last.try_recv().is_ok());
}

/// Goal: of writes to one slot the later one waits until the log keeps them in order, and others do not.
#[test]
fn a_write_waits_for_the_place_of_the_one_before_it() {
    let order = PipelineOrder::new();
    let first = now(order.enter(Kind::Write, Slots::One(7)));
    let elsewhere = now(order.enter(Kind::Write, Slots::One(8)));
    assert!(!first.is_behind() && !elsewhere.is_behind());
    let mut second = later(order.enter(Kind::Write, Slots::One(7)));
    assert!(second.try_recv().is_err());
    first.set_logged(true);
    let second = second.try_recv().expect("the first has its place");
    second.set_logged(true);
    let third = now(order.enter(Kind::Write, Slots::One(7)));
    third.set_logged(true);
    // The leader is another one: the first to get a new place is the first.
    first.set_logged(false);
    let mut fourth = later(order.enter(Kind::Write, Slots::One(7)));
    assert!(second.is_behind() && third.is_behind());
    drop(first);
    assert!(!second.is_behind() && third.is_behind());
    drop(fourth.try_recv().expect("all before it have a place"));
}

#[test]
fn a_write_to_several_slots_waits_for_the_end_of_those_before_it() {
    let order = PipelineOrder::new();
    let mut both = Slots::One(9);
    [9, 3, 9].into_iter().for_each(|slot| both.add(slot));
    let first = now(order.enter(Kind::Write, Slots::One(3)));
    first.set_logged(true);
    let mut second = later(order.enter(Kind::Write, both.clone()));
    let mut third = later(order.enter(Kind::Write, Slots::One(9)));
    drop(first);
    let second = second.try_recv().expect("the first has ended");
    assert!(third.try_recv().is_err());
    drop(second);
    drop(third.try_recv().expect("the second has ended"));
    assert!(order.is_idle() && order.shared.borrow().writes.is_empty());
}

/// Goal: a pipeline without a leader takes as long as one command without one.
#[test]
fn who_waited_while_another_gave_up_has_waited_enough() {
    let order = PipelineOrder::new();
    let timeout_start_us = |queued_us, group, now_us| {
        let caller = Caller { order: order.clone(), reads_replicas: false, queued_us, parts: None };
        caller.timeout_start_us(group, now_us)
    };
    assert_eq!(timeout_start_us(5, 1, 900), 900);
    order.give_up(1, 1_000);
    assert_eq!(timeout_start_us(5, 1, 1_001), 5);
    assert_eq!(timeout_start_us(5, 2, 1_001), 1_001, "its leader may be there");
    assert_eq!(timeout_start_us(1_500, 1, 1_700), 1_700);
    assert_eq!(timeout_start_us(0, 1, 1_700), 1_700);
}

/// Goal: a client that leaves behind a long pipeline costs no deep recursion.
#[test]
fn many_that_are_gone_are_passed_over() {
    let order = PipelineOrder::new();
    let first = now(order.enter(Kind::Write, Slots::One(1)));
    (0..100_000).for_each(|_| drop(later(order.enter(Kind::Write, Slots::One(1)))));
    let mut last = later(order.enter(Kind::Write, Slots::One(1)));
    drop(first);
    assert!(last.try_recv().is_ok());
}

/// Goal: a pipeline is not read twice because this node leads some of its shards; and if some of it has to be, then side
/// by side. Method: the first of four reads is asked last; the second is of another group.
#[test]
fn only_reads_of_the_same_group_are_asked_again_and_all_at_once() {
    let order = PipelineOrder::new();
    let [first, other, third, fourth] = [0; 4].map(|_| now(order.enter(Kind::Read, Slots::None)));
    let [of_other, of_third, of_fourth, of_first] = [2, 1, 1, 1].map(|group| asked(&order, group));
    let mut woken = fourth.reads_before().expect("three are before it");
    assert!(first.ends_in_order(of_first));
    drop(first);
    assert!(other.ends_in_order(of_other));
    drop(other);
    assert!(woken.try_recv().is_err() && !third.ends_in_order(of_third));
    assert!(woken.try_recv().is_ok() && fourth.is_overtaken(of_fourth));
    let [of_third, of_fourth] = [1, 1].map(|group| asked(&order, group));
    assert!(third.ends_in_order(of_third));
    drop(third);
    assert!(fourth.ends_in_order(of_fourth));
}

/// Goal: what a write costs its connection's order does not grow with the square of its keys.
#[test]
fn a_slot_counts_once_for_a_write() {
    let (order, mut slots) = (PipelineOrder::new(), Slots::None);
    (0..1_000).for_each(|key| slots.add(key % 2));
    let _turn = now(order.enter(Kind::Write, slots));
    assert_eq!(order.shared.borrow().writes.len(), 2);
}
