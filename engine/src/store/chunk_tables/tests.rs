//! Tables against plain maps, under each eviction policy.

use super::*;
use crate::index::hash;
use crate::store::{Eviction, StoreOptions};

const ROOT: ValueType = ValueType::from_byte(1).with_chunks(true);
const BUDGET: u64 = 256 << 10;

type Chunks = BTreeMap<u64, Vec<u8>>;

fn store(eviction: Eviction) -> Store {
    Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: BUDGET,
        eviction,
        slot_of: |_| 0,
    })
}

fn put_root(store: &mut Store, key: u8, id: u64, expires_at_ms: u64) {
    store.put_beyond_budget(0, &[key], (&id.to_le_bytes(), ROOT), 1, expires_at_ms);
}

fn edit(table: &mut OpenTable<'_>, model: &mut Chunks, below: &mut impl FnMut(usize) -> usize) {
    let number = below(20) as u64;
    let bytes = vec![below(256) as u8; below(60) * below(60)];
    match (below(8), model.get_mut(&number)) {
        (0, _) => assert_eq!(table.remove(number), model.remove(&number).is_some()),
        (2.., Some(chunk)) => {
            let start = below(chunk.len() + 1);
            let part = start..start + below(chunk.len() - start + 1);
            assert!(!table.splice(number, start..chunk.len() + 1, &bytes));
            assert!(table.splice(number, part.clone(), &bytes));
            chunk.splice(part, bytes);
        }
        _ => {
            table.put(number, &bytes);
            model.insert(number, bytes);
        }
    }
}

fn check(store: &Store, model: &BTreeMap<u8, (u64, Chunks)>) {
    let mut queue_bytes = [0; QUEUES.len()];
    for (key, (_, chunks)) in model {
        let table = store.table_of(0, &[*key]).unwrap();
        assert!(table.range(0..u64::MAX).eq(chunks.iter().map(|(number, it)| (*number, &it[..]))));
        assert_eq!(table.chunks.len(), chunks.len());
        let root = store.find(0, Tag::of(store.hash(&[*key])), &[*key]).unwrap();
        let sizes = chunks.values().map(|chunk| ChunkTable::chunk_bytes(chunk.len()));
        queue_bytes[store.arena.queue(root) as usize] +=
            ChunkTable::EMPTY_BYTES + 1 + sizes.sum::<u64>();
    }
    assert_eq!((store.tables.all.len(), store.open_tables().count()), (model.len(), 0));
    assert_eq!(
        (store.tables.queue_bytes, store.tables.bytes),
        (queue_bytes, queue_bytes.iter().sum())
    );
    assert!(store.bytes_used() <= BUDGET || store.may_fill_up());
}

#[test]
fn a_table_lasts_as_long_as_its_root() {
    for eviction in Eviction::ALL {
        let mut store = store(*eviction);
        let mut model = BTreeMap::new();
        let mut seed = 1_u64;
        let below = &mut |limit: usize| {
            seed = hash(&seed.to_le_bytes());
            (seed >> 20) as usize % limit
        };
        for step in 1..3000 {
            if step == 2000 {
                let name =
                    if *eviction == Eviction::Fifo { "volatile-ttl" } else { "volatile-lfu" };
                store.set_eviction_policy(crate::store::EvictionPolicy::named(name).unwrap());
            } else if step == 2500 {
                store.set_eviction_policy((*eviction).into());
                store.set_memory_bytes_max(BUDGET);
            }
            model.retain(|key, _| store.peek(0, &[*key]).is_some());
            let key = below(40) as u8;
            let verb = below(30);
            let (id, mut chunks) = model.remove(&key).unwrap_or((step, Chunks::new()));
            match verb {
                0 => _ = store.remove(0, &[key]),
                1 => store.put(0, &[key], b"string", 1, 0, None),
                2 => store.remove_table(id),
                _ => {
                    let table = &mut store.open_table(id);
                    (0..below(12)).for_each(|_| edit(table, &mut chunks, below));
                    let new_key = if verb < 5 { key ^ 1 } else { key };
                    let _removed = verb == 3 && store.remove(0, &[key]);
                    put_root(&mut store, new_key, id, if verb == 5 { step + 9 } else { 0 });
                    let _removed = verb == 4 && store.remove(0, &[key]);
                    assert!(store.peek(0, &[new_key]).is_some(), "{eviction:?}, {step}");
                    model.insert(new_key, (id, chunks));
                }
            }
            store.expire(step, 9);
            model.retain(|key, _| store.peek(0, &[*key]).is_some());
            check(&store, &model);
        }
        assert!(*eviction == Eviction::None || 20 < store.stats().evicted, "{eviction:?}");
    }
}

#[test]
fn the_largest_table_displaces_keys_that_are_in_use() {
    for eviction in Eviction::ALL.iter().filter(|it| **it != Eviction::None) {
        let mut store = store(*eviction);
        for key in (0..4000_u32).map(u32::to_le_bytes) {
            store.put(0, &key, &[0; 100], 1, 0, None);
            (0..3).for_each(|_| _ = store.touch(0, &key));
        }
        let count =
            (store.table_bytes_max() - ChunkTable::EMPTY_BYTES) / ChunkTable::chunk_bytes(2048);
        (0..count).for_each(|number| store.open_table(7).put(number, &[0; 2048]));
        put_root(&mut store, 1, 7, 0);
        assert!(count * 2048 < store.footprint(0, &[1]).unwrap(), "{eviction:?}");
        assert!(store.len() < 100, "{eviction:?}");
    }
}
