//! Reads and writes a string, whether it is one value or in chunks.
//!
//! A string that is written whole stays one value if it fits, because that is the fastest to read. It moves
//! to chunks with the first change to a part of it or, in a log, to its TTL. Beyond `STRING_SIZE_MAX` it is sparse.

use std::borrow::Cow;
use std::ops::Range;

use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;

use super::collection::large_string::{self, LargeString};
use super::collection::sparse_string::SparseString;
use super::collection::{damaged, each};
use crate::diagnostics::thresholds;
use crate::evaluation::{
    Chunking, EvalError, Evaluation, LiveKey, REPLY_SIZE_MAX, SPARSE_SIZE_MAX, STRING_SIZE_MAX,
    Seen, VALUE_FRAMING_SIZE, View, WrittenBytes, past_limit, rejected,
};

/// A change to a string of at most this many bytes rewrites all of it.
const REWRITTEN_SIZE_MAX: usize = 32 * 1024;

type Result<'a, T> = std::result::Result<T, EvalError<'a>>;

/// A string that a command reads or changes. That of an absent key is empty.
pub(crate) struct StringValue<'v, 'a> {
    key: &'a [u8],
    pub(crate) exists: bool,
    pub(crate) expires_at_ms: u64,
    form: Form<'v, 'a>,
}

enum Form<'v, 'a> {
    Whole(&'v [u8]),
    Chunked(Box<LargeString<'v, 'a>>),
    Sparse(Box<SparseString<'v, 'a>>),
}

impl<'v, 'a> StringValue<'v, 'a> {
    /// Returns a string that replaces the key's value when it is written.
    pub(crate) fn empty(key: &'a [u8], expires_at_ms: u64) -> Self {
        StringValue { key, exists: false, expires_at_ms, form: Form::Whole(&[]) }
    }

    pub(crate) fn size(&self) -> usize {
        match &self.form {
            Form::Whole(bytes) => bytes.len(),
            Form::Chunked(string) => string.size(),
            Form::Sparse(string) => string.size(),
        }
    }

    /// Like `size`, without the zeros that take no space.
    pub(crate) fn stored_size(&self) -> Result<'a, usize> {
        if let Form::Sparse(string) = &self.form { string.stored_size() } else { Ok(self.size()) }
    }

    /// Returns a part of a range whose set bits can be counted without reading it, and their number.
    pub(crate) fn known_ones(
        &self,
        range: Range<usize>,
    ) -> Result<'a, Option<(Range<usize>, usize)>> {
        if let Form::Sparse(string) = &self.form { string.count_ones(range) } else { Ok(None) }
    }

    /// Returns an offset from `start` on before which no bit has this state.
    pub(crate) fn skip_to(&self, start: usize, is_set: bool) -> Result<'a, usize> {
        if let Form::Sparse(string) = &self.form {
            string.find_chunk(start, is_set)
        } else {
            Ok(start)
        }
    }

    /// Returns the bytes of the range that exist. Fails if they would not fit into a reply.
    pub(crate) fn read(&self, range: Range<usize>) -> Result<'a, Cow<'v, [u8]>> {
        let size = range.end.min(self.size()).saturating_sub(range.start);
        if REPLY_SIZE_MAX < size + VALUE_FRAMING_SIZE {
            return Err(past_limit(format!(
                "ERR the command would read {size} bytes of a string, but a reply has at most \
                 {REPLY_SIZE_MAX}: use GETRANGE or DUMP"
            )));
        }

        let range = range.start.min(self.size())..range.end.min(self.size());
        match &self.form {
            Form::Whole(bytes) => Ok(bytes[range].into()),
            Form::Chunked(string) => string.read(range).map(Cow::Owned),
            Form::Sparse(string) => string.read(range).map(Cow::Owned),
        }
    }

    /// Returns the stored bytes of a range without copying them, as pieces with their offsets. The other bytes are zeros.
    pub(crate) fn pieces(&self, range: Range<usize>) -> Result<'a, Vec<(usize, &'v [u8])>> {
        let range = range.start..range.end.min(self.size());
        let whole_pieces = match &self.form {
            _ if range.is_empty() => Vec::new(),
            Form::Whole(bytes) => vec![(0, *bytes)],
            Form::Chunked(string) => string.pieces(range.clone())?,
            Form::Sparse(string) => string.pieces(range.clone())?,
        };

        let clip = |(offset, bytes): (usize, &'v [u8])| {
            let start = offset.max(range.start);
            let end = range.end.min(offset + bytes.len());
            Some((start, bytes.get(start - offset..end - offset)?))
        };
        Ok(whole_pieces.into_iter().filter_map(clip).collect())
    }

    pub(crate) fn all(&self) -> Result<'a, Cow<'v, [u8]>> {
        self.read(0..usize::MAX)
    }

    /// Writes the key with `expires_at_ms`, and with bytes at these offsets. Returns the new size.
    pub(crate) fn write(
        self,
        evaluation: &mut Evaluation<'v, 'a>,
        patches: &[(usize, &[u8])],
    ) -> Result<'a, usize> {
        let size = patches
            .iter()
            .map(|(offset, bytes)| offset.saturating_add(bytes.len()))
            .fold(self.size(), usize::max);
        if size != self.size() {
            evaluation.check_size(size)?;
        }

        match self.form {
            Form::Sparse(mut string) => {
                string.write(size, patches)?;
                string.save(evaluation, self.expires_at_ms);
            }
            _ if STRING_SIZE_MAX < size => {
                let old = self.all()?;
                let mut string = SparseString::new(evaluation, self.key);
                string.write(size, &[&[(0, &old[..])], patches].concat())?;
                string.save(evaluation, self.expires_at_ms);
            }
            Form::Chunked(mut string) => {
                string.write(size, patches)?;
                string.save(evaluation, self.expires_at_ms);
            }
            Form::Whole(old) => {
                let mut new = Vec::with_capacity(size);
                new.extend_from_slice(old);
                new.resize(size, 0);
                for &(offset, bytes) in patches {
                    new[offset..offset + bytes.len()].copy_from_slice(bytes);
                }
                let Chunking { strings, tables, .. } = evaluation.view.chunking();
                match thresholds::REWRITTEN_STRING.or(REWRITTEN_SIZE_MAX) < size
                    && strings
                    && !(tables && patches.is_empty())
                {
                    true => evaluation.put_chunked(self.key, &new, self.expires_at_ms)?,
                    false => evaluation.put(self.key, new, self.expires_at_ms)?,
                }
            }
        }

        Ok(size)
    }
}

impl<'v, 'a> Evaluation<'v, 'a> {
    /// Fails with `NeedValues` if the key's own value is only on disk.
    pub(crate) fn open_string(&mut self, key: &'a [u8]) -> Result<'a, StringValue<'v, 'a>> {
        match self.lookup_as(key, ValueType::STRING)? {
            Some(found) => self.load_string(key, &found),
            None => Ok(StringValue::empty(key, self.default_expiry(key))),
        }
    }

    pub(crate) fn load_string(
        &mut self,
        key: &'a [u8],
        found: &LiveKey<'v>,
    ) -> Result<'a, StringValue<'v, 'a>> {
        let value = found.load(key)?;
        let form = if !found.value_type.has_chunks() {
            Form::Whole(value)
        } else if large_string::is_sparse(value) {
            Form::Sparse(Box::new(SparseString::open(self, key, value)?))
        } else {
            Form::Chunked(Box::new(LargeString::open(self, key, value)?))
        };
        Ok(StringValue { key, exists: true, expires_at_ms: found.expires_at_ms, form })
    }

    pub(crate) fn string_size(&mut self, key: &'a [u8], found: &LiveKey<'v>) -> Result<'a, usize> {
        Ok(if found.value_type.has_chunks() {
            large_string::size_in(found.load(key)?).ok_or_else(damaged)?
        } else {
            found.size()
        })
    }

    /// Reads the strings of the keys, and asks for all that are on disk at once. A key of another type counts as absent.
    /// Returns `None` if they exceed the size of a reply, because a command may repeat one large key a million times.
    pub(crate) fn read_strings<T>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]>,
        convert: impl Fn(Option<Cow<'v, [u8]>>) -> T,
    ) -> Result<'a, Option<Vec<T>>> {
        let mut size = 0;
        let all = each(keys, |key| {
            let found = self.lookup(key).filter(LiveKey::is_string);
            size += VALUE_FRAMING_SIZE
                + found.as_ref().map_or(Ok(0), |it| self.string_size(key, it))?;
            if REPLY_SIZE_MAX < size {
                return Err(past_limit("ERR the strings are too large"));
            }
            found.map(|it| self.load_string(key, &it)?.all()).transpose().map(&convert)
        });
        (size <= REPLY_SIZE_MAX).then_some(all).transpose()
    }

    /// Records a put. If the expiry time has already passed, deletes the key instead, provided that
    /// it exists. That check adds the key to the read set.
    pub(crate) fn put(
        &mut self,
        key: &'a [u8],
        value: impl Into<WrittenBytes<'a>>,
        expires_at_ms: u64,
    ) -> Result<'a, ()> {
        let value = value.into();
        if expires_at_ms != 0 && expires_at_ms <= self.now_ms {
            if self.lookup(key).is_some() {
                self.delete(key);
            }
        } else if value.len() <= VALUE_SIZE_MAX {
            self.put_typed(key, (value, ValueType::STRING), expires_at_ms);
        } else {
            self.put_chunked(key, &value, expires_at_ms)?;
        }
        Ok(())
    }

    /// Like `put`, for bytes that the command does not own, and a time that has not passed.
    pub(crate) fn put_copy(
        &mut self,
        key: &'a [u8],
        bytes: &[u8],
        expires_at_ms: u64,
    ) -> Result<'a, ()> {
        match bytes.len() <= VALUE_SIZE_MAX {
            true => self.put(key, bytes.to_vec(), expires_at_ms),
            false => self.put_chunked(key, bytes, expires_at_ms),
        }
    }

    pub(crate) fn check_size(&self, size: usize) -> Result<'a, ()> {
        let max = if self.view.chunking().strings { SPARSE_SIZE_MAX } else { VALUE_SIZE_MAX };
        if size <= max {
            return Ok(());
        }

        let text = format!(
            "ERR string exceeds maximum allowed size: it would be {size} bytes, at most {max} are allowed"
        );
        // Redis has the highest of these limits too.
        Err(if size <= SPARSE_SIZE_MAX { past_limit(text) } else { rejected(text) })
    }

    fn put_chunked(&mut self, key: &'a [u8], bytes: &[u8], expires_at_ms: u64) -> Result<'a, ()> {
        if STRING_SIZE_MAX < bytes.len() {
            return StringValue::empty(key, expires_at_ms).write(self, &[(0, bytes)]).map(drop);
        }
        let mut string = LargeString::new(self, key);
        string.write(bytes.len(), &[(0, bytes)]).map(|()| string.save(self, expires_at_ms))
    }
}

/// See `Chunking::strings`.
pub(crate) fn string_size_max(chunks_strings: bool) -> usize {
    if chunks_strings { STRING_SIZE_MAX } else { VALUE_SIZE_MAX }
}

/// Reads a string outside of a command, whatever its TTL. Fails with the keys whose values are on disk, and
/// returns `None` if it is damaged or sparse.
pub(crate) fn read_string(
    view: &dyn View,
    key: &[u8],
) -> std::result::Result<Option<Vec<u8>>, Vec<Vec<u8>>> {
    let result = Evaluation::new(view, 0).open_string(key).and_then(|string| match string.form {
        Form::Sparse(_) => Ok(None),
        _ => string.all().map(|bytes| Some(bytes.into_owned())),
    });
    match result {
        Err(EvalError::NeedValues(keys)) => Err(keys.into_iter().map(Cow::into_owned).collect()),
        result => Ok(result.ok().flatten()),
    }
}

/// Returns the keys that must be fetched to read these strings with chunks, up to `size_max` bytes.
pub(crate) fn missing_chunks<'k>(
    view: &dyn View,
    keys: impl Iterator<Item = &'k [u8]>,
    size_max: usize,
) -> Vec<Vec<u8>> {
    let mut missing = Vec::new();
    let mut size = 0;
    for key in keys {
        size += match view.get_typed(key) {
            (Seen::Present { value, .. }, large_string::VALUE_TYPE) => {
                large_string::size_in(value).unwrap_or(0)
            }
            (root, large_string::VALUE_TYPE) => root.size(),
            _ => continue,
        };
        if size_max < size {
            break;
        }
        missing.extend(read_string(view, key).err().unwrap_or_default());
    }
    missing
}
