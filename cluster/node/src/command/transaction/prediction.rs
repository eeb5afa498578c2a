//! Lets a script run on past values that have not been read yet, so that one evaluation finds many of them.
//!
//! Such a value reads as absent at first. A loop that fails on nil would then find one key in each round.
//! So in later rounds the script gets the true reply of its most similar earlier call.
//!
//! **Invariant.** An evaluation that lacks a value is repeated, so no prediction reaches a client or a key.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::probes::Probe;
use evenkeel_wire::reply::Reply;

use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::evaluation::value_size;

/// Most scripts have found their keys by this round.
const ROUND_MIN: u32 = 2;
/// The calls that are kept for each command, and the size of each in bytes.
const SAMPLE_COUNT_MAX: usize = 16;
const SAMPLE_SIZE_MAX: usize = 256 * 1024;
/// Only this many words of a call are compared.
const WORD_COUNT_MAX: usize = 8;
/// A loop may never end with wrong replies. It is stopped after this many calls without a new key.
const IDLE_COUNT_MAX: usize = 256;
/// Predictions may ask for keys that the script never needs. So they are limited to this number for each
/// true reply, and to this size plus a quarter of that of the true replies.
const PREDICTIONS_PER_REPLY: usize = 64;
const PREDICTED_SIZE_MIN: usize = 1024 * 1024;

#[derive(Default)]
pub(super) struct Prediction {
    is_enabled: bool,
    samples: BTreeMap<&'static str, Vec<(Vec<Bytes>, Reply)>>,
    allowed_count: usize,
    allowed_size: usize,
    /// From the first prediction on: the number of keys found, and the calls since it has changed.
    progress: Option<(usize, usize)>,
}

impl Prediction {
    /// `round` is the number of earlier evaluations.
    pub(super) fn new(round: u32) -> Prediction {
        Prediction {
            is_enabled: ROUND_MIN <= round || buggify_at(BuggifyPoint::KeyByKey, "prediction"),
            allowed_size: PREDICTED_SIZE_MIN,
            ..Prediction::default()
        }
    }

    /// A script must not get replies that only another caller of its batch may see.
    pub(super) fn forget(&mut self) {
        self.samples.clear();
    }

    pub(super) fn record(&mut self, name: &'static str, words: &[Bytes], reply: &Reply) {
        if !self.is_enabled {
            return;
        }
        let size = value_size(reply);
        self.allowed_count += PREDICTIONS_PER_REPLY;
        self.allowed_size += size / 4;
        let words = &words[..words.len().min(WORD_COUNT_MAX)];
        if SAMPLE_SIZE_MAX < size + words.iter().map(Bytes::len).sum::<usize>() {
            return;
        }
        let samples = self.samples.entry(name).or_default();
        let sample = (words.to_vec(), reply.clone());
        // Similar calls replace each other, so that each call of a loop keeps a sample.
        match most_similar(samples, words) {
            Some(index) if samples.len() == SAMPLE_COUNT_MAX => samples[index] = sample,
            _ => samples.push(sample),
        }
    }

    /// Returns the reply to a call that lacks a value, or `None` if the evaluation should end.
    pub(super) fn predict(
        &mut self,
        name: &str,
        words: &[Bytes],
        if_absent: Reply,
    ) -> Option<Reply> {
        let Some(samples) = self.samples.get(name) else { return Some(if_absent) };
        Probe::ReplyPredicted.reach();
        let (_, reply) = &samples[most_similar(samples, words)?];
        self.allowed_count = self.allowed_count.checked_sub(1)?;
        self.allowed_size = self.allowed_size.checked_sub(value_size(reply))?;
        self.progress.get_or_insert_default();
        Some(reply.clone())
    }

    /// Counts a call. Returns whether the evaluation should end, because it finds no more keys.
    pub(super) fn is_idle(&mut self, key_count: usize) -> bool {
        let Some((known_count, idle_count)) = &mut self.progress else { return false };
        *idle_count = if std::mem::replace(known_count, key_count) == key_count {
            *idle_count + 1
        } else {
            0
        };
        IDLE_COUNT_MAX < *idle_count
    }
}

/// Words count as similar by their common prefixes and suffixes. Digits are left out, because ids differ.
fn most_similar(samples: &[(Vec<Bytes>, Reply)], words: &[Bytes]) -> Option<usize> {
    fn common<'b>(pairs: impl Iterator<Item = (&'b u8, &'b u8)>) -> usize {
        let equal = pairs.take(64).take_while(|(one, other)| one == other);
        equal.filter(|(byte, _)| !byte.is_ascii_digit()).count()
    }
    let of_words = |(one, other): (&Bytes, &Bytes)| {
        common(one.iter().zip(other)) + common(one.iter().rev().zip(other.iter().rev()))
    };
    (0..samples.len()).max_by_key(|index| {
        samples[*index].0.iter().zip(words).skip(1).map(of_words).sum::<usize>()
    })
}
