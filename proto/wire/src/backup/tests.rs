use alloc::format;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use super::*;

fn header(shard_count: u32) -> Header {
    Header {
        id: 0x1122_3344_5566_7788,
        cluster: 7,
        epoch: 3,
        started_ms: 1_000,
        shard_count,
        software: "evenkeel 0.1.0".to_string(),
    }
}

fn part_of(shard: u32, keys: &[&str]) -> bytes::Bytes {
    let mut part = PartBuilder::new(shard);
    for (index, key) in (0..).zip(keys) {
        let value = format!("value of {key}");
        let key = key.as_bytes();
        let value = value.as_bytes();
        part.push(&Entry { key, value, expires_at_ms: index * 5 });
    }
    part.finish()
}

/// Returns the frames of a backup of three shards. The second shard is empty.
fn frames() -> Vec<Vec<u8>> {
    let mut frames = vec![Vec::new()];
    let mut writer = Writer::begin(&header(3), &mut frames[0]);
    let mut frame = |write: &mut dyn FnMut(&mut Vec<u8>)| {
        let mut target = Vec::new();
        write(&mut target);
        frames.push(target);
    };
    frame(&mut |target| assert!(writer.part(&part_of(0, &["a", "b"]), target)));
    frame(&mut |target| assert!(writer.part(&part_of(0, &["c"]), target)));
    frame(&mut |target| {
        writer.end_shard(11, 1_001, target);
    });
    frame(&mut |target| {
        writer.end_shard(0, 1_002, target);
    });
    frame(&mut |target| assert!(writer.part(&part_of(2, &["", "e"]), target)));
    frame(&mut |target| {
        writer.end_shard(22, 1_003, target);
    });
    frame(&mut |target| {
        writer.clone().end(1_004, target);
    });
    frames
}

/// Reads a whole file and returns its keys and its shard end frames.
fn read(mut bytes: &[u8]) -> Result<(Vec<Vec<u8>>, Vec<ShardEnd>), Damage> {
    let mut reader = Reader::new();
    let mut keys = Vec::new();
    let mut shards = Vec::new();
    while let Some((frame, size)) = reader.next(bytes)? {
        assert!(size <= reader.needs(bytes), "`needs` covers the frame");
        match frame {
            Frame::Part(_, entries) => keys.extend(entries.iter().map(|entry| entry.key.to_vec())),
            Frame::ShardEnd(end) => shards.push(end),
            Frame::Header(read) => assert_eq!(read, header(3)),
            Frame::End(end) => assert_eq!(end.finished_ms, 1_004),
        }
        bytes = &bytes[size..];
    }
    reader.at_end(bytes.len())?;
    Ok((keys, shards))
}

#[test]
fn backup_round_trips() {
    let (keys, shards) = read(&frames().concat()).unwrap();
    assert_eq!(keys, [&b"a"[..], b"b", b"c", b"", b"e"]);
    let positions: Vec<u64> = shards.iter().map(|end| end.position).collect();
    let counts: Vec<u64> = shards.iter().map(|end| end.size.key_count).collect();
    assert_eq!((positions, counts), (vec![11, 0, 22], vec![3, 0, 2]));
}

#[test]
fn every_truncation_is_detected() {
    let whole = frames().concat();
    for size in 0..whole.len() {
        let damage = read(&whole[..size]).unwrap_err();
        let expected = if size == 0 { Fault::NotABackup } else { Fault::Truncated };
        assert_eq!(damage.fault, expected, "{size} bytes");
        assert!(damage.offset <= size as u64);
    }
    let mut longer = whole.clone();
    longer.push(0);
    let damage = Damage { offset: whole.len() as u64, fault: Fault::Trailing };
    assert_eq!(read(&longer), Err(damage));
}

#[test]
fn every_bit_flip_is_reported_at_its_frame() {
    let frames = frames();
    let whole = frames.concat();
    let mut start = 0;
    for frame in &frames {
        for bit in 0..frame.len() * 8 {
            let mut damaged = whole.clone();
            damaged[start + bit / 8] ^= 1 << (bit % 8);
            let damage = read(&damaged).expect_err("one bit is flipped");
            // A corrupt size field can also make the file appear truncated.
            assert_eq!(damage.offset, start as u64, "bit {bit} of the frame at {start}: {damage}");
        }
        start += frame.len();
    }
}

#[test]
fn missing_duplicate_or_reordered_frames_are_detected() {
    let frames = frames();
    for index in 0..frames.len() {
        let mut missing = frames.clone();
        missing.remove(index);
        assert!(read(&missing.concat()).is_err(), "frame {index} is missing");
        let mut doubled = frames.clone();
        doubled.insert(index, frames[index].clone());
        assert!(read(&doubled.concat()).is_err(), "frame {index} is duplicated");
        for other in 0..index {
            let mut swapped = frames.clone();
            swapped.swap(index, other);
            assert!(read(&swapped.concat()).is_err(), "frames {index} and {other} are swapped");
        }
    }
}

/// Substitutes the corresponding frame of a backup that differs only in its id.
#[test]
fn frame_from_another_backup_is_detected() {
    let ours = frames();
    let mut target = Vec::new();
    let mut writer = Writer::begin(&Header { id: 99, ..header(3) }, &mut target);
    let mut theirs = Vec::new();
    assert!(writer.part(&part_of(0, &["a", "b"]), &mut theirs));
    assert_eq!(theirs.len(), ours[1].len());
    let mut mixed = ours.clone();
    mixed[1] = theirs;
    let damage = Damage { offset: ours[0].len() as u64, fault: Fault::Head };
    assert_eq!(read(&mixed.concat()), Err(damage));
}

#[test]
fn writer_rejects_invalid_parts() {
    let mut file = Vec::new();
    let mut writer = Writer::begin(&header(3), &mut file);
    let size = file.len();
    let good = part_of(0, &["a"]);
    assert!(!writer.part(&part_of(1, &["a"]), &mut file), "part of another shard");
    assert!(!writer.part(&part_of(0, &[]), &mut file), "empty part");
    assert!(!writer.part(&good[..good.len() - 1], &mut file), "truncated part");
    assert!(!writer.part(&[&good[..], b"x"].concat(), &mut file), "part with trailing bytes");
    assert_eq!(file.len(), size);
}

#[test]
fn only_the_first_entry_may_exceed_the_part_size() {
    let value = vec![7; 1024 * 1024];
    let key = vec![1; 4096];
    let mut part = PartBuilder::new(0);
    part.push(&Entry { key: &key, value: &value, expires_at_ms: 0 });
    assert!(!part.has_space(0, 0));
    let finished = part.finish();
    assert!(finished.len() <= BODY_SIZE_MAX);
    let (_, entries) = super::part(&finished).unwrap();
    assert_eq!(entries.iter().next().unwrap().value, value);

    let mut part = PartBuilder::new(0);
    while part.has_space(10, 1_000) {
        part.push(&Entry { key: &key[..10], value: &value[..1_000], expires_at_ms: 0 });
    }
    let count = part.count();
    let size = part.finish().len();
    assert!(size <= PART_SIZE && PART_SIZE < size + 1_026, "{count} entries are {size} bytes");
}

#[test]
fn newer_version_is_not_reported_as_corruption() {
    let mut file = frames().concat();
    file[4] = VERSION + 1;
    let checksum = head_checksum(0, 0, &file[..24]);
    file[24..28].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(read(&file).unwrap_err().fault, Fault::Newer(VERSION + 1));
}
