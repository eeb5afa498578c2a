use super::*;
use crate::ValueType;
use crate::store::{Eviction, StoreOptions, Tier, Value};

const ROOT: ValueType = ValueType::from_byte(1).with_chunks(true);
const KEY_COUNT: usize = 400;
const CHUNK_COUNT: u64 = 600;

fn value_of(number: usize) -> Vec<u8> {
    vec![number as u8; [100, 9_000, 40_000][number % 3]]
}

/// Returns the address of each value and chunk, and checks its content.
fn addresses(store: &Store) -> Vec<usize> {
    let mut addresses = Vec::new();
    for number in 0..KEY_COUNT {
        let Value::Memory(value) = store.peek(0, &number.to_le_bytes()).unwrap().value else {
            panic!("the store has no log");
        };
        assert!(value == value_of(number));
        addresses.push(value.as_ptr().addr());
    }

    for id in 0..2 {
        for number in 0..CHUNK_COUNT {
            let chunk = store.table(id).unwrap().get(number).unwrap();
            assert!(chunk == [number as u8; 4_000]);
            addresses.push(chunk.as_ptr().addr());
        }
    }
    addresses
}

#[test]
fn a_pass_moves_every_value_and_chunk_in_steps() {
    let mut store = Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: 64 << 20,
        eviction: Eviction::None,
        slot_of: |_| 0,
    });
    for number in 0..KEY_COUNT {
        let value = (&value_of(number)[..], ValueType::STRING);
        store.put_beyond_budget(0, &number.to_le_bytes(), value, 1, 0);
    }
    for id in 0..2_u64 {
        let mut table = store.open_table(id);
        (0..CHUNK_COUNT).for_each(|number| table.put(number, &[number as u8; 4_000]));
        store.put_beyond_budget(0, &[id as u8], (&id.to_le_bytes(), ROOT), 1, 0);
    }
    let before = addresses(&store);
    let bytes_used = store.bytes_used();

    let mut position = Relocation::default();
    let mut step_count = 1;
    while store.relocate_some(&mut position) {
        step_count += 1;
    }

    assert!((5..=7).contains(&step_count), "{step_count} steps for {bytes_used} bytes");
    assert!(addresses(&store).iter().zip(before).all(|(after, before)| *after != before));
    assert_eq!(store.bytes_used(), bytes_used);
}
