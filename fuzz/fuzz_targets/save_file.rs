//! Fuzzes the reader of the save file. The input is the content of the blocks, and selects a byte to
//! change. Reading must not panic, and must return only blocks that were written, in their order.
#![no_main]

use evenkeel_engine::save_file::{Reader, Stamp, Writer};
use libfuzzer_sys::fuzz_target;

const STAMP: Stamp = Stamp { cluster: 1, node: 2, generation: 3, file_id: 4 };

fuzz_target!(|input: &[u8]| {
    let [low, high, mask, content @ ..] = input else { return };
    let blocks = || content.split_inclusive(|byte| *byte == 0xff);
    let mut file = Vec::new();
    let mut writer = Writer::create(&mut file, STAMP, None, true).unwrap();
    blocks().for_each(|block| writer.write_block(block).unwrap());
    writer.finish(true).unwrap();
    let at = usize::from(u16::from_le_bytes([*low, *high])) % file.len();
    file[at] ^= mask;

    let mut written = blocks();
    let result = Reader::open(&file[..], STAMP, None).and_then(|mut reader| {
        while let Some(block) = reader.next_block()? {
            assert_eq!(Some(block), written.next());
        }
        Ok(())
    });
    assert_eq!(result.is_ok(), *mask == 0);
    assert!(result.is_err() || written.next().is_none());
});
