//! The input bytes, with their offset and checksum.

use std::io::{self, BufRead, BufReader, Read};

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use crate::error::{Cause, Result};

/// The size of the version and the checksum at the end of a `DUMP` payload.
pub(crate) const FOOTER_BYTES: usize = 10;

/// The most memory that is reserved for data that has not been read yet.
pub(crate) const RESERVED_BYTES_MAX: usize = 16 << 10;

pub(crate) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub(crate) struct Input<'a> {
    /// The buffer lets the checksum process blocks instead of single fields.
    source: BufReader<Checksummed<'a>>,
    offset: u64,
}

impl<'a> Input<'a> {
    pub(crate) fn new(inner: &'a mut dyn Read, buffer_bytes: usize) -> Self {
        let source = Checksummed { inner, digest: CRC.digest(), tail: [0; FOOTER_BYTES] };
        Self { source: BufReader::with_capacity(buffer_bytes, source), offset: 0 }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns whether the input ends with the checksum of the preceding bytes, and then `trailing`.
    /// The whole input must have been consumed.
    pub(crate) fn has_valid_checksum(&self, trailing: &[u8]) -> bool {
        // This CRC has no final XOR, so the CRC of a message followed by its CRC is zero, as at the start.
        self.source.get_ref().digest.clone().finalize() == CRC.checksum(trailing)
    }

    /// Returns the last bytes. The whole input must have been consumed.
    pub(crate) fn footer(&self) -> [u8; FOOTER_BYTES] {
        self.source.get_ref().tail
    }

    pub(crate) fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes)?;
        self.offset += N as u64;
        Ok(bytes)
    }

    pub(crate) fn bytes(&mut self, size: u64) -> Result<Vec<u8>> {
        let bytes = self.bytes_up_to(size)?;
        if bytes.len() as u64 == size { Ok(bytes) } else { Err(Cause::Truncated) }
    }

    pub(crate) fn bytes_up_to(&mut self, size: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size.min(RESERVED_BYTES_MAX as u64) as usize);
        self.consume(size, |chunk| bytes.extend_from_slice(chunk))?;
        Ok(bytes)
    }

    pub(crate) fn skip(&mut self, size: u64) -> Result<()> {
        if self.consume(size, |_| {})? == size { Ok(()) } else { Err(Cause::Truncated) }
    }

    /// Consumes the rest of the input and returns its size.
    pub(crate) fn skip_to_end(&mut self) -> Result<u64> {
        self.consume(u64::MAX, |_| {})
    }

    fn consume(&mut self, size_max: u64, mut handle: impl FnMut(&[u8])) -> Result<u64> {
        let mut total = 0;
        while total < size_max {
            let available = match self.source.fill_buf() {
                Ok([]) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            let size = (size_max - total).min(available.len() as u64);
            handle(&available[..size as usize]);
            self.source.consume(size as usize);
            self.offset += size;
            total += size;
        }
        Ok(total)
    }
}

struct Checksummed<'a> {
    inner: &'a mut dyn Read,
    digest: Digest<'static, u64, Table<16>>,
    tail: [u8; FOOTER_BYTES],
}

impl Read for Checksummed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.inner.read(buffer)?;
        self.digest.update(&buffer[..size]);
        let kept = size.min(FOOTER_BYTES);
        self.tail.copy_within(kept.., 0);
        self.tail[FOOTER_BYTES - kept..].copy_from_slice(&buffer[size - kept..size]);
        Ok(size)
    }
}
