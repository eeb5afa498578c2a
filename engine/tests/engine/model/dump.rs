//! Loads a disk from a text dump. Each line holds an area and its size, or an offset in that area
//! and 32 bytes that are not all zero.

use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::MemoryDisk;

pub(crate) fn disk(text: &str) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let mut area = Area::Super;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (first, second) = line.split_once(' ').expect("two fields per line");
        match first {
            "SUPER" => area = Area::Super,
            _ if first.starts_with('N') => {
                area = Area::Notes(first[1..].parse().expect("a number"))
            }
            _ if first.len() < 6 => area = Area::Segment(first.parse().expect("a number")),
            offset => {
                let offset = usize::from_str_radix(offset, 16).expect("an offset");
                let bytes: Vec<u8> = (0..second.len() / 2)
                    .map(|at| u8::from_str_radix(&second[2 * at..2 * at + 2], 16).expect("hex"))
                    .collect();
                disk.overwrite(area, offset, &bytes);
                continue;
            }
        }
        disk.put(area, second.parse().expect("a size"));
    }
    disk
}
