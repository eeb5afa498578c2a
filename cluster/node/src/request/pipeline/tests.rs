use super::*;

fn granted(entry: Entry) -> Permit {
    match entry {
        Entry::Now(permit) => permit,
        Entry::Later(_) => panic!("expected an immediate permit"),
    }
}

fn queued(entry: Entry) -> oneshot::Receiver<Permit> {
    match entry {
        Entry::Now(_) => panic!("expected the command to be queued"),
        Entry::Later(receiver) => receiver,
    }
}

fn read_now(order: &PipelineOrder, group: u32) -> ReadInterval {
    ReadInterval::at(group, order.tick())
}

/// In the pipeline SET, GET, SET, the GET sees the first write and not the second.
#[test]
fn reads_and_writes_alternate_in_arrival_order() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Write, Slots::None));
    let concurrent = granted(order.enter(Kind::Write, Slots::None));
    let mut read = queued(order.enter(Kind::Read, Slots::None));
    let mut write = queued(order.enter(Kind::Write, Slots::None));
    drop(first);
    assert!(read.try_recv().is_err());
    drop(concurrent);
    let reading = read.try_recv().expect("all earlier writes have finished");
    assert!(write.try_recv().is_err());
    drop(reading);
    drop(write.try_recv().expect("the earlier read has finished"));
    drop(granted(order.enter(Kind::Read, Slots::None)));
}

/// The first read is retried after the second has its reply, so the second must be retried too.
#[test]
fn a_read_is_retried_if_an_earlier_read_was_looked_up_later() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Read, Slots::None));
    let second = granted(order.enter(Kind::Read, Slots::None));
    read_now(&order, 1);
    let of_second = read_now(&order, 1);
    assert!(first.wait_for_earlier_reads().is_none() && !order.is_idle());
    let mut wakeup = second.wait_for_earlier_reads().expect("the first read is running");
    let retry = read_now(&order, 1);
    assert!(first.finish_read(retry) && wakeup.try_recv().is_err());
    drop(first);
    assert!(wakeup.try_recv().is_ok() && !second.has_earlier_reads());
    assert!(!second.finish_read(of_second));
    assert!(second.finish_read(read_now(&order, 1)));
    drop(second);
    let first = granted(order.enter(Kind::Read, Slots::None));
    let second = granted(order.enter(Kind::Read, Slots::None));
    let [early, other, late] = [1, 2, 2].map(|group| read_now(&order, group));
    assert!(first.finish_read_parts(&[early, late]), "there is no earlier read");
    drop(first);
    assert!(!second.finish_read_parts(&[other]), "it ran before the first read's last part");
    drop(second);
    assert!(order.state.borrow().reads.is_empty() && order.is_idle());
}

#[test]
fn exclusive_commands_run_one_at_a_time() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Exclusive, Slots::None));
    let mut second = queued(order.enter(Kind::Exclusive, Slots::None));
    let mut third = queued(order.enter(Kind::Exclusive, Slots::None));
    assert!(!order.is_idle() && !order.reads_may_run());
    drop(first);
    let running = second.try_recv().expect("the previous command has finished");
    assert!(third.try_recv().is_err());
    drop(running);
    drop(third.try_recv().expect("the previous command has finished"));
    assert!(order.is_idle());
}

#[test]
fn a_cancelled_command_does_not_block_later_ones() {
    let order = PipelineOrder::new();
    let write = granted(order.enter(Kind::Write, Slots::None));
    drop(queued(order.enter(Kind::Read, Slots::None)));
    let mut last = queued(order.enter(Kind::Write, Slots::None));
    drop(write);
    assert!(last.try_recv().is_ok());
}

/// Writes to other hash slots do not wait.
#[test]
fn a_write_waits_until_earlier_writes_to_its_slot_are_logged() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Write, Slots::One(7)));
    let other_slot = granted(order.enter(Kind::Write, Slots::One(8)));
    assert!(!first.has_earlier_write() && !other_slot.has_earlier_write());
    let mut second = queued(order.enter(Kind::Write, Slots::One(7)));
    assert!(second.try_recv().is_err());
    first.set_logged(true);
    let second = second.try_recv().expect("the first write is logged");
    second.set_logged(true);
    let third = granted(order.enter(Kind::Write, Slots::One(7)));
    third.set_logged(true);
    // After a leader change, the writes are retried in their original order.
    first.set_logged(false);
    let mut fourth = queued(order.enter(Kind::Write, Slots::One(7)));
    assert!(second.has_earlier_write() && third.has_earlier_write());
    drop(first);
    assert!(!second.has_earlier_write() && third.has_earlier_write());
    drop(fourth.try_recv().expect("all earlier writes are logged"));
}

#[test]
fn a_multi_slot_write_waits_until_earlier_writes_finish() {
    let order = PipelineOrder::new();
    let mut both = Slots::One(9);
    [9, 3, 9].into_iter().for_each(|slot| both.add(slot));
    let first = granted(order.enter(Kind::Write, Slots::One(3)));
    first.set_logged(true);
    let mut second = queued(order.enter(Kind::Write, both.clone()));
    let mut third = queued(order.enter(Kind::Write, Slots::One(9)));
    drop(first);
    let second = second.try_recv().expect("the first write has finished");
    assert!(third.try_recv().is_err());
    drop(second);
    drop(third.try_recv().expect("the second write has finished"));
    assert!(order.is_idle() && order.state.borrow().slot_queues.len() == 0);
}

/// A client that disconnects with a long pipeline must not cause deep recursion.
#[test]
fn many_cancelled_commands_are_skipped() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Write, Slots::One(1)));
    (0..100_000).for_each(|_| drop(queued(order.enter(Kind::Write, Slots::One(1)))));
    let mut last = queued(order.enter(Kind::Write, Slots::One(1)));
    drop(first);
    assert!(last.try_recv().is_ok());
}

/// The first of four reads is looked up last. The second is for another group and needs no retry.
/// The third and fourth are retried concurrently.
#[test]
fn only_reads_of_the_same_group_are_retried_and_concurrently() {
    let order = PipelineOrder::new();
    let [first, other, third, fourth] =
        [0; 4].map(|_| granted(order.enter(Kind::Read, Slots::None)));
    let [of_other, of_third, of_fourth, of_first] =
        [2, 1, 1, 1].map(|group| read_now(&order, group));
    let mut woken = fourth.wait_for_earlier_reads().expect("three earlier reads are running");
    assert!(first.finish_read(of_first));
    drop(first);
    assert!(other.finish_read(of_other));
    drop(other);
    assert!(woken.try_recv().is_err() && !third.finish_read(of_third));
    assert!(woken.try_recv().is_ok() && fourth.may_be_stale(of_fourth));
    let [of_third, of_fourth] = [1, 1].map(|group| read_now(&order, group));
    assert!(third.finish_read(of_third));
    drop(third);
    assert!(fourth.finish_read(of_fourth));
}

#[test]
fn duplicate_slots_of_a_write_are_tracked_once() {
    let order = PipelineOrder::new();
    let mut slots = Slots::None;
    (0..1_000).for_each(|key| slots.add(key % 2));
    let _permit = granted(order.enter(Kind::Write, slots));
    assert_eq!(order.state.borrow().slot_queues.len(), 2);
}

#[test]
fn a_blocked_write_holds_up_later_reads_but_no_write_to_another_slot() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::Write, Slots::One(1)));
    let mut blocked = queued(order.enter(Kind::Write, Slots::One(1)));
    assert!(order.write_may_run(2) && !order.write_may_run(1));
    drop(granted(order.enter(Kind::Write, Slots::One(2))));
    let mut read = queued(order.enter(Kind::Read, Slots::None));
    assert!(!order.write_may_run(2), "it would pass the read");
    drop(first);
    assert!(read.try_recv().is_err());
    drop(blocked.try_recv().expect("the slot is free"));
    assert!(read.try_recv().is_ok());
}

#[test]
fn a_read_with_slots_is_ordered_only_within_them() {
    let order = PipelineOrder::new();
    let write = granted(order.enter(Kind::Write, Slots::One(1)));
    write.set_logged(true);
    let mut both = queued(order.enter(Kind::Read, Slots::from_iter([1, 2])));
    let mut second = queued(order.enter(Kind::Read, Slots::One(2)));
    let mut overwrite = queued(order.enter(Kind::Write, Slots::One(2)));
    let other = granted(order.enter(Kind::Read, Slots::One(3)));
    assert!(!other.has_earlier_reads() && !write.has_earlier_reads());
    let mut scan = queued(order.enter(Kind::Read, Slots::None));
    drop((other, write));
    let both = both.try_recv().unwrap();
    let second = second.try_recv().unwrap();
    assert!(!both.has_earlier_reads() && second.has_earlier_reads() && !second.has_earlier_write());
    drop(both);
    assert!(overwrite.try_recv().is_err());
    drop(second);
    assert!(scan.try_recv().is_err());
    drop(overwrite.try_recv().expect("the reads have finished"));
    assert!(scan.try_recv().is_ok() && order.is_idle());
}

#[test]
fn serial_reads_overlap_only_in_different_slots() {
    let order = PipelineOrder::new();
    let first = granted(order.enter(Kind::SerialRead, Slots::One(1)));
    let mut second = queued(order.enter(Kind::SerialRead, Slots::One(1)));
    drop(granted(order.enter(Kind::SerialRead, Slots::One(2))));
    let mut write = queued(order.enter(Kind::Write, Slots::One(3)));
    assert!(second.try_recv().is_err());
    drop(first);
    assert!(write.try_recv().is_err());
    drop(second.try_recv().expect("the first read has finished"));
    assert!(write.try_recv().is_ok());
}
