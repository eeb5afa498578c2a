//! Maps keys to hash slots, compatibly with Redis Cluster.

pub use self::layout::SlotLayout;

mod layout;

/// The number of hash slots in a cluster.
pub const SLOT_COUNT: u16 = 16_384;

/// Returns the hash slot of a key. If the key has a non-empty hash tag (the bytes between the first
/// `{` and the next `}`), only the tag is hashed.
pub fn slot(key: &[u8]) -> u16 {
    crc16(if may_have_tag(key) { tag(key) } else { key }) % SLOT_COUNT
}

/// Searches for `{` eight bytes at a time. The last word may overlap the one before it.
fn may_have_tag(key: &[u8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let has_brace = |word: &[u8; 8]| {
        let difference = u64::from_le_bytes(*word) ^ u64::from_le_bytes([b'{'; 8]);
        difference.wrapping_sub(ONES) & !difference & (ONES << 7) != 0 // A byte is zero.
    };
    key.last_chunk().is_none_or(has_brace) || key.as_chunks().0.iter().any(has_brace)
}

fn tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|&byte| byte == b'{') else { return key };
    let rest = &key[open + 1..];
    match rest.iter().position(|&byte| byte == b'}') {
        None | Some(0) => key,
        Some(size) => &rest[..size],
    }
}

/// CRC-16/XMODEM: polynomial 0x1021, initial value 0, not reflected.
fn crc16(bytes: &[u8]) -> u16 {
    let Some(first) = bytes.first_chunk::<8>() else {
        return bytes
            .iter()
            .fold(0, |crc, &byte| (crc << 8) ^ CRC16[0][usize::from((crc >> 8) as u8 ^ byte)]);
    };

    // Leading zeros do not change this CRC, so they fill up the first chunk.
    let (head, chunks) = bytes.as_rchunks::<8>();
    let head = u64::from_le_bytes(*first).unbounded_shl(64 - 8 * head.len() as u32);
    chunks.iter().fold(add_chunk(0, &head.to_le_bytes()), add_chunk)
}

/// Processes several bytes with independent table lookups (slicing-by-N).
#[inline]
fn add_chunk<const N: usize>(crc: u16, chunk: &[u8; N]) -> u16 {
    let look_up = |at: usize, mask: u8| CRC16[N - 1 - at][usize::from(chunk[at] ^ mask)];
    let [low, high] = crc.to_le_bytes();
    (2..N).fold(0, |sum, at| sum ^ look_up(at, 0)) ^ look_up(0, high) ^ look_up(1, low)
}

/// `CRC16[n][byte]` is the CRC of `byte` followed by `n` zero bytes.
static CRC16: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut index = 0;
    while index < 256 {
        let mut crc = (index as u16) << 8;
        let mut zeros = 0;
        while zeros < 8 {
            let mut bit = 0;
            while bit < 8 {
                crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
                bit += 1;
            }
            tables[zeros][index] = crc;
            zeros += 1;
        }
        index += 1;
    }
    tables
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_found_at_every_position() {
        for (before, after) in (0..24).flat_map(|it| (0..24).map(move |after| (it, after))) {
            let key = [&[0xfb; 24][..before], b"{t}", &[b'z'; 24][..after]].concat();
            assert_eq!(slot(&key), slot(b"t"), "{before} {after}");
        }
    }
}
