//! Fuzzes the backup file reader. It must not panic, a file that it accepts must re-encode to the
//! same bytes, and any bit flip or truncation of a valid file must be detected.
#![no_main]

use evenkeel_wire::backup::{self, Damage, Entry, Frame, Header, PartBuilder, Reader, Writer};
use libfuzzer_sys::fuzz_target;

/// Decodes a whole file and encodes it again.
fn reencode(mut bytes: &[u8]) -> Result<Vec<u8>, Damage> {
    let mut reader = Reader::new();
    let mut writer = None::<Writer>;
    let mut target = Vec::new();
    while let Some((frame, size)) = reader.next(bytes)? {
        assert!(size <= reader.needs(bytes) && size <= bytes.len());
        match (frame, &mut writer) {
            (Frame::Header(header), _) => writer = Some(Writer::begin(&header, &mut target)),
            (Frame::Part(shard, entries), Some(writer)) => {
                let mut part = PartBuilder::new(shard);
                for entry in entries.iter() {
                    if !part.has_space(entry.key.len(), entry.value.len()) {
                        return Ok(Vec::new()); // The part is larger than our writer produces.
                    }
                    part.push(&entry);
                }
                assert_eq!(part.count(), entries.count());
                if !writer.part(&part.finish(), &mut target) {
                    return Ok(Vec::new()); // The part is empty.
                }
            }
            (Frame::ShardEnd(end), Some(writer)) => {
                assert_eq!(writer.end_shard(end.position, end.taken_ms, &mut target), end);
            }
            (Frame::End(end), _) => {
                let writer = writer.take().expect("a file begins with its header");
                assert_eq!(writer.end(end.finished_ms, &mut target), end);
            }
            (_, None) => unreachable!("a file begins with its header"),
        }
        bytes = &bytes[size..];
    }
    reader.at_end(bytes.len())?;
    Ok(target)
}

/// Builds a small valid file with keys taken from `bytes`.
fn file(bytes: &[u8]) -> Vec<u8> {
    let header = Header {
        id: 1 + bytes.len() as u64,
        cluster: 2,
        epoch: 3,
        started_ms: 4,
        shard_count: 2,
        software: "fuzz".to_string(),
    };
    let mut target = Vec::new();
    let mut writer = Writer::begin(&header, &mut target);
    for (shard, bytes) in (0..).zip([&bytes[..bytes.len() / 2], &bytes[bytes.len() / 2..]]) {
        let mut part = PartBuilder::new(shard);
        for key in bytes.chunks(7) {
            if part.has_space(key.len(), bytes.len().min(32)) {
                let value = &bytes[..bytes.len().min(32)];
                part.push(&Entry { key, value, expires_at_ms: u64::from(key[0]) });
            }
        }
        if part.count() != 0 {
            assert!(writer.part(&part.finish(), &mut target));
        }
        writer.end_shard(5, 6, &mut target);
    }
    writer.end(7, &mut target);
    target
}

fuzz_target!(|bytes: &[u8]| {
    if let Some((shard, entries)) = backup::part(bytes) {
        let size: usize =
            entries.iter().map(|entry| 16 + entry.key.len() + entry.value.len()).sum();
        assert_eq!((size, entries.iter().count()), (entries.size(), entries.count() as usize));
        let _any = shard;
    }
    if let Ok(written) = reencode(bytes) {
        assert!(written.is_empty() || written == bytes);
    }
    let Some((position_bytes, keys)) = bytes.split_first_chunk::<4>() else { return };
    let intact = file(keys);
    assert_eq!(reencode(&intact).as_ref(), Ok(&intact));
    let position = u32::from_le_bytes(*position_bytes) as usize;
    let mut flipped = intact.clone();
    flipped[position / 8 % intact.len()] ^= 1 << (position % 8);
    assert!(reencode(&flipped).is_err());
    assert!(reencode(&intact[..position % intact.len()]).is_err());
});
