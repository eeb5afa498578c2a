use super::super::item::ValuePointer;
use super::*;

fn push(arena: &mut Arena, queue: Queue, key: &[u8], size: usize) -> ItemAddress {
    let header = Header::new(key, size, 1, 0, ValuePointer::default());
    let value = vec![7; size];
    let item_size = header.item_size(Tier::MemoryOnly, true);
    arena.push(queue, item_size, |items| header.write(Tier::MemoryOnly, key, &value, items))
}

fn key(arena: &Arena, address: ItemAddress) -> Vec<u8> {
    item::key(Tier::MemoryOnly, arena.item(address)).to_vec()
}

/// Removes and returns the live keys of a chain, oldest first.
fn drain(arena: &mut Arena, queue: Queue) -> Vec<u32> {
    let mut keys = Vec::new();
    while let Some(address) = arena.oldest(queue) {
        keys.push(u32::from_le_bytes(key(arena, address).try_into().unwrap()));
        arena.kill(address);
    }
    keys
}

#[test]
fn the_oldest_comes_first_and_an_empty_chain_holds_nothing() {
    let mut arena = Arena::new(Tier::MemoryOnly);
    for number in 0..10_000_u32 {
        push(&mut arena, Queue::Main, &number.to_le_bytes(), (number % 50) as usize);
    }
    assert_eq!(arena.resident_len(), 10_000);
    assert_eq!(drain(&mut arena, Queue::Main), (0..10_000).collect::<Vec<u32>>());
    assert_eq!(
        (arena.bytes(Queue::Main), arena.dead(Queue::Main), arena.resident_len()),
        (0, 0, 0)
    );
    assert!(arena.allocated() <= SEGMENT_BYTES as u64);
}

/// Kills nine of ten items and compacts until nothing is left to do.
#[test]
fn compaction_keeps_the_order_and_frees_memory() {
    let mut arena = Arena::new(Tier::MemoryOnly);
    let count = 20_000_u32;
    let mut addresses: Vec<ItemAddress> = (0..count)
        .map(|number| push(&mut arena, Queue::Young, &number.to_le_bytes(), 90))
        .collect();
    let full = arena.allocated();
    for number in (0..count).filter(|number| number % 10 != 3) {
        arena.kill(addresses[number as usize]);
    }
    let mut steps = 0;
    while arena.compact(Queue::Young, Effort { parts: 8, scan_max: 32 }, |item, old, new| {
        let number = item::key(Tier::MemoryOnly, item).try_into().map(u32::from_le_bytes).unwrap();
        assert_eq!(addresses[number as usize], old);
        addresses[number as usize] = new;
    }) {
        steps += 1;
        assert!(steps < 1000, "compaction terminates");
    }
    assert!(arena.allocated() < full / 5, "{} of {full}", arena.allocated());
    for number in (3..count).step_by(10) {
        assert_eq!(key(&arena, addresses[number as usize]), number.to_le_bytes());
    }
    assert_eq!(drain(&mut arena, Queue::Young), (3..count).step_by(10).collect::<Vec<u32>>());
}

#[test]
fn a_large_item_has_its_own_segment_which_is_freed_with_it() {
    let mut arena = Arena::new(Tier::MemoryOnly);
    let small = push(&mut arena, Queue::Main, b"small", 10);
    let large = push(&mut arena, Queue::Main, b"large", 1_000_000);
    let other = push(&mut arena, Queue::Main, b"other", 10);
    assert_eq!(split(small).0, split(other).0, "small items share a segment");
    assert!(1_000_000 < arena.allocated());
    arena.kill(large);
    assert!(arena.allocated() <= SEGMENT_BYTES as u64);
    assert_eq!(key(&arena, other), b"other");
}

#[test]
fn a_requeued_item_is_the_newest_and_keeps_its_bytes() {
    let mut arena = Arena::new(Tier::MemoryOnly);
    let first = push(&mut arena, Queue::Young, b"1", 40_000);
    let _second = push(&mut arena, Queue::Young, b"2", 10);
    let moved = arena.requeue(first, Queue::Young, 2);
    assert_eq!(arena.item(moved)[0], 2);
    let last = arena.requeue(moved, Queue::Main, 1);
    assert_eq!(arena.queue(last), Queue::Main);
    let header = Header::read(Tier::MemoryOnly, arena.item(last));
    assert_eq!(header.value(arena.item(last)), vec![7; 40_000]);
    assert_eq!(arena.oldest(Queue::Young).map(|address| key(&arena, address)), Some(b"2".to_vec()));
}

#[test]
fn a_large_item_counts_with_its_allocator_rounding() {
    let mut arena = Arena::new(Tier::MemoryOnly);
    for (size, taken) in [(8_192, 10_922), (65_536, 87_381), (1_000_000, 17 << 16)] {
        let address = push(&mut arena, Queue::Main, b"key", size);
        assert_eq!(arena.bytes(Queue::Main), taken);
        arena.kill(address);
        assert_eq!(arena.bytes(Queue::Main), 0);
    }
}
