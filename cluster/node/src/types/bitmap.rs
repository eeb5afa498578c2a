//! Combines strings bit by bit, for `BITOP`. A string that is shorter than the result counts as followed by zeros.

use std::collections::BTreeMap;

use super::collection::each;
use super::string::StringValue;
use crate::evaluation::{EvalError, rejected};
use crate::long_work;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    And,
    Or,
    Xor,
    Not,
}

impl Operator {
    pub(crate) const ALL: [Operator; 4] =
        [Operator::And, Operator::Or, Operator::Xor, Operator::Not];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Operator::And => "and",
            Operator::Or => "or",
            Operator::Xor => "xor",
            Operator::Not => "not",
        }
    }

    pub(crate) fn named(name: &[u8]) -> Option<Operator> {
        Operator::ALL.into_iter().find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    /// Returns each key that affects the bits of the result, once.
    pub(crate) fn distinct_sources<'k>(
        self,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Vec<&'k [u8]> {
        let mut counts = BTreeMap::<&[u8], usize>::new();
        keys.for_each(|key| *counts.entry(key).or_default() += 1);
        counts.retain(|_, count| self != Operator::Xor || *count % 2 == 1);
        counts.into_keys().collect()
    }

    /// Returns a result that has no source yet.
    pub(crate) fn begin(self, size: usize) -> Vec<u8> {
        vec![if matches!(self, Operator::And | Operator::Not) { u8::MAX } else { 0 }; size]
    }

    /// Adds a source to a result. Its pieces have ascending offsets in the result, and its other bytes are zeros.
    pub(crate) fn add<'p>(
        self,
        result: &mut [u8],
        pieces: impl IntoIterator<Item = (usize, &'p [u8])>,
    ) {
        let mut end = 0;
        for (offset, bytes) in pieces {
            if self == Operator::And {
                result[end..offset].fill(0);
            }
            end = offset + bytes.len();

            let pairs = result[offset..end].iter_mut().zip(bytes);
            match self {
                Operator::And => pairs.for_each(|(byte, other)| *byte &= other),
                Operator::Or => pairs.for_each(|(byte, other)| *byte |= other),
                Operator::Xor | Operator::Not => pairs.for_each(|(byte, other)| *byte ^= other),
            }
        }
        if self == Operator::And {
            result[end..].fill(0);
        }
    }

    /// Adds the bytes of these strings from `start` on to a result.
    pub(crate) fn add_strings<'a>(
        self,
        result: &mut [u8],
        start: usize,
        strings: &[StringValue<'_, 'a>],
    ) -> Result<(), EvalError<'a>> {
        let sources = each(strings, |string| string.pieces(start..start + result.len()))?;
        for pieces in sources {
            if !long_work::allows(pieces.iter().map(|(_, bytes)| bytes.len()).sum()) {
                return Err(rejected(long_work::STOPPED));
            }

            let is_last = self == Operator::And && pieces.is_empty();
            self.add(result, pieces.into_iter().map(|(offset, bytes)| (offset - start, bytes)));
            if is_last {
                break;
            }
        }
        Ok(())
    }
}
