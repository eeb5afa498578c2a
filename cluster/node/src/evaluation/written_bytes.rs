//! The bytes of a key or a value that a command writes. Short ones need no allocation.

use std::borrow::Cow;
use std::ops::Deref;

use bytes::Bytes;

/// A number, the key of a chunk and the root of most large collections have at most this many bytes.
const INLINE_SIZE_MAX: usize = 30;

#[derive(Clone)]
pub(crate) enum WrittenBytes<'a> {
    Borrowed(&'a [u8]),
    Owned(Vec<u8>),
    Inline { size: u8, bytes: [u8; INLINE_SIZE_MAX] },
}

impl WrittenBytes<'_> {
    /// Copies and joins the parts.
    #[inline(always)]
    pub(crate) fn join<const N: usize>(parts: [&[u8]; N]) -> WrittenBytes<'static> {
        if INLINE_SIZE_MAX < parts.iter().map(|part| part.len()).sum() {
            return WrittenBytes::Owned(parts.concat());
        }

        let mut bytes = [0; INLINE_SIZE_MAX];
        let mut size = 0;
        for part in parts {
            bytes[size..][..part.len()].copy_from_slice(part);
            size += part.len();
        }
        WrittenBytes::Inline { size: size as u8, bytes }
    }

    pub(crate) fn into_owned(self) -> Vec<u8> {
        match self {
            WrittenBytes::Owned(bytes) => bytes,
            other => other.to_vec(),
        }
    }

    /// `keep` converts bytes that are borrowed.
    pub(crate) fn into_shared(self, keep: impl Fn(&[u8]) -> Bytes) -> Bytes {
        match self {
            WrittenBytes::Borrowed(bytes) => keep(bytes),
            WrittenBytes::Owned(bytes) => Bytes::from(bytes),
            inline => Bytes::copy_from_slice(&inline),
        }
    }
}

impl Deref for WrittenBytes<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            WrittenBytes::Borrowed(bytes) => bytes,
            WrittenBytes::Owned(bytes) => bytes,
            WrittenBytes::Inline { size, bytes } => &bytes[..usize::from(*size)],
        }
    }
}

impl PartialEq for WrittenBytes<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl From<WrittenBytes<'_>> for Bytes {
    fn from(bytes: WrittenBytes<'_>) -> Bytes {
        bytes.into_shared(Bytes::copy_from_slice)
    }
}

impl<'a> From<&'a [u8]> for WrittenBytes<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        WrittenBytes::Borrowed(bytes)
    }
}

impl From<Vec<u8>> for WrittenBytes<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        WrittenBytes::Owned(bytes)
    }
}

impl<'a> From<Cow<'a, [u8]>> for WrittenBytes<'a> {
    fn from(bytes: Cow<'a, [u8]>) -> Self {
        match bytes {
            Cow::Borrowed(bytes) => WrittenBytes::Borrowed(bytes),
            Cow::Owned(bytes) => WrittenBytes::Owned(bytes),
        }
    }
}
