use proptest::prelude::*;

use super::*;

fn any_header() -> impl Strategy<Value = (Header, Vec<u8>, Vec<u8>)> {
    let key = prop_oneof![0_usize..70, 60_usize..66, Just(4096)];
    let value = prop_oneof![0_usize..300, Just(20_000)];
    let location = any::<[u32; 4]>();
    let policy = (0..=USAGE, 0..GENERATION_COUNT, any::<bool>());
    (key, value, any::<u64>(), prop_oneof![Just(0), any::<u64>()], location, policy).prop_map(
        |(key, value, version, expires_at_ms, [segment, offset, size, operation], policy)| {
            let key = vec![b'k'; key];
            let value = vec![b'v'; value];
            let pointer = ValuePointer { location: Location { segment, offset, size }, operation };
            let header = Header::new(&key, value.len(), version, expires_at_ms, pointer);
            let (usage, generation, is_changed) = policy;
            (Header { usage, generation, is_changed, ..header }, key, value)
        },
    )
}

proptest! {
    #[test]
    fn items_round_trip((header, key, value) in any_header(), resident: bool) {
        for tier in [Tier::MemoryOnly, Tier::BackedByLog] {
            let value = if resident { &value[..] } else { &[] };
            let mut item = vec![1, 2, 3];
            header.write(tier, &key, value, &mut item);
            let item = &mut item[3..];
            prop_assert_eq!(item.len(), header.item_size(tier, resident));
            prop_assert_eq!(item.len(), stored_size(tier, item, resident));
            let read = Header::read(tier, item);
            prop_assert_eq!((read.usage, read.is_dead), (header.usage, false));
            prop_assert_eq!(read.is_changed, header.is_changed);
            prop_assert_eq!(read.expires_at_ms, header.expires_at_ms);
            prop_assert_eq!((read.key(item), super::key(tier, item)), (&key[..], &key[..]));
            match tier {
                Tier::MemoryOnly => prop_assert_eq!(read.version, header.version & 0xffff_ffff),
                Tier::BackedByLog => {
                    prop_assert_eq!((read.version, read.pointer), (header.version, header.pointer));
                }
            }
            if resident {
                prop_assert_eq!(read.value(item), value);
            }
            kill(item);
            set_usage(item, 2);
            let read = Header::read(tier, item);
            prop_assert!(read.is_dead);
            prop_assert_eq!((read.usage, read.is_changed), (2, header.is_changed));
            prop_assert_eq!(read.generation, header.generation);
            clear_changed(item);
            prop_assert_eq!(Header::read(tier, item), Header { is_changed: false, ..read });
        }
    }

    #[test]
    fn an_item_is_overwritten_only_if_it_keeps_its_size(
        (old, key, value) in any_header(),
        version: u64,
        size_change in 0_usize..2,
        expires_at_ms in prop_oneof![Just(0), any::<u64>()],
    ) {
        for tier in [Tier::MemoryOnly, Tier::BackedByLog] {
            let mut item = Vec::new();
            old.write(tier, &key, &value, &mut item);
            let before = item.clone();
            let old = Header::read(tier, &item);
            let new_value = vec![b'n'; value.len() + size_change];
            let new = Header::new(&key, new_value.len(), version, expires_at_ms, old.pointer);
            let fits = size_change == 0 && new.item_size(tier, true) <= item.len();
            prop_assert_eq!(new.write_over(tier, new.item_size(tier, false) - key.len(), &old, &new_value, &mut item), fits);
            if fits {
                let read = Header::read(tier, &item);
                prop_assert_eq!((read.key(&item), read.value(&item)), (&key[..], &new_value[..]));
                prop_assert_eq!(super::key(tier, &item), &key[..]);
                prop_assert_eq!(read.expires_at_ms, expires_at_ms);
                prop_assert_eq!(read.stored_size(true), item.len());
            } else {
                prop_assert_eq!(item, before);
            }
        }
    }
}

#[test]
fn a_small_item_has_a_seven_byte_header() {
    let header = Header::new(b"key", 100, 1, 0, ValuePointer::default());
    assert_eq!(header.item_size(Tier::MemoryOnly, true), 7 + 3 + 100);
}
