//! The arguments of one command, borrowed from the receive buffer or from a list owned by the
//! caller.
//!
//! Up to sixteen arguments are stored inline. Longer lists allocate.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::limits::ARGUMENT_COUNT_INLINE;

/// A command as a list of byte strings. The first is the command name.
#[derive(Clone)]
pub struct Arguments<'a> {
    source: Source<'a>,
    ranges: Ranges,
}

#[derive(Clone)]
enum Source<'a> {
    /// `ranges` index into a connection's receive buffer.
    Buffer(&'a [u8]),
    /// `ranges` index into an owned buffer that holds an inline command after unquoting.
    Unquoted(Vec<u8>),
    /// One argument per element. `ranges` is unused.
    Shared(&'a [Bytes]),
    /// Like `Shared`, but for plain slices.
    Slices(&'a [&'a [u8]]),
}

/// The start and the end of an argument.
type Offsets = (u32, u32);

/// The offsets of each argument in the source.
#[derive(Debug, Clone)]
pub(crate) struct Ranges {
    inline: [(u32, u32); ARGUMENT_COUNT_INLINE],
    heap: Vec<(u32, u32)>,
    count: usize,
}

impl Ranges {
    pub(crate) const EMPTY: Ranges =
        Ranges { inline: [(0, 0); ARGUMENT_COUNT_INLINE], heap: Vec::new(), count: 0 };

    /// Appends a range. The constants in `limits` keep both offsets below 4 GiB.
    #[inline]
    pub(crate) fn push(&mut self, start: usize, end: usize) {
        let range = (start as u32, end as u32);
        if self.count < ARGUMENT_COUNT_INLINE {
            self.inline[self.count] = range;
        } else {
            self.heap.push(range);
        }
        self.count += 1;
    }

    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    fn get(&self, index: usize) -> Option<(u32, u32)> {
        if self.count <= index {
            None
        } else if index < ARGUMENT_COUNT_INLINE {
            Some(self.inline[index])
        } else {
            self.heap.get(index - ARGUMENT_COUNT_INLINE).copied()
        }
    }
}

impl<'a> Arguments<'a> {
    #[inline]
    pub(crate) fn from_ranges(buffer: &'a [u8], ranges: Ranges) -> Arguments<'a> {
        Arguments { source: Source::Buffer(buffer), ranges }
    }

    pub(crate) fn from_unquoted(bytes: Vec<u8>, ranges: Ranges) -> Arguments<'a> {
        Arguments { source: Source::Unquoted(bytes), ranges }
    }

    /// Creates a view of independent slices, one per argument.
    pub fn from_slices(slices: &'a [&'a [u8]]) -> Arguments<'a> {
        Arguments { source: Source::Slices(slices), ranges: Ranges::EMPTY }
    }

    /// Creates a view of owned arguments, such as those returned by `to_bytes`.
    pub fn from_bytes(arguments: &'a [Bytes]) -> Arguments<'a> {
        Arguments { source: Source::Shared(arguments), ranges: Ranges::EMPTY }
    }

    /// Returns the number of arguments, including the command name.
    #[inline]
    pub fn count(&self) -> usize {
        match &self.source {
            Source::Shared(arguments) => arguments.len(),
            Source::Slices(slices) => slices.len(),
            Source::Buffer(_) | Source::Unquoted(_) => self.ranges.count,
        }
    }

    /// Returns the argument at `index`. The command name is at index 0.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let bytes: &[u8] = match &self.source {
            Source::Buffer(bytes) => bytes,
            Source::Unquoted(bytes) => bytes,
            Source::Shared(arguments) => return arguments.get(index).map(|argument| &argument[..]),
            Source::Slices(slices) => return slices.get(index).copied(),
        };
        let (start, end) = self.ranges.get(index)?;
        bytes.get(start as usize..end as usize)
    }

    /// Iterates over all arguments, starting with the command name.
    pub fn iter(&self) -> ListIterator<'_> {
        self.list(0).iter()
    }

    /// Returns the arguments from index `first` to the end.
    #[inline]
    pub fn list(&self, first: usize) -> List<'_> {
        let end = self.count();
        let source = match self.source {
            Source::Shared(arguments) => ListSource::Shared(arguments),
            _ => ListSource::Arguments(self),
        };
        List { source, first: first.min(end) as u32, end: end as u32 }
    }

    /// Copies all arguments into one shared allocation.
    pub fn to_bytes(&self) -> Vec<Bytes> {
        self.list(0).to_bytes()
    }
}

impl fmt::Debug for Arguments<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.list(0).fmt(formatter)
    }
}

impl PartialEq for Arguments<'_> {
    fn eq(&self, other: &Arguments<'_>) -> bool {
        self.list(0) == other.list(0)
    }
}

/// A consecutive range of a command's arguments, such as its keys. Copying a `List` copies no
/// argument data.
#[derive(Clone, Copy)]
pub struct List<'a> {
    source: ListSource<'a>,
    first: u32,
    end: u32,
}

#[derive(Clone, Copy)]
enum ListSource<'a> {
    Arguments(&'a Arguments<'a>),
    Shared(&'a [Bytes]),
}

impl<'a> List<'a> {
    /// Creates a view of owned arguments.
    #[inline]
    pub fn of(arguments: &'a [Bytes]) -> List<'a> {
        List { source: ListSource::Shared(arguments), first: 0, end: arguments.len() as u32 }
    }

    /// Leaves out the first arguments.
    #[inline]
    pub fn skip(self, count: u32) -> List<'a> {
        List { first: self.first.saturating_add(count).min(self.end), ..self }
    }

    /// Copies the arguments into one shared allocation.
    pub fn to_bytes(self) -> Vec<Bytes> {
        if let Some((buffer, ranges @ [(first, _), .., (_, last)])) = self.ranges() {
            // The few bytes of framing between the arguments cost less than a copy of each.
            let bytes =
                Bytes::from_owner(Box::<[u8]>::from(&buffer[*first as usize..*last as usize]));
            let slice = |(start, end): &(u32, u32)| {
                bytes.slice((start - first) as usize..(end - first) as usize)
            };
            return ranges.iter().map(slice).collect();
        }

        let mut bytes = Vec::with_capacity(self.size());
        self.for_each(|argument| bytes.extend_from_slice(argument));
        let mut bytes = Bytes::from(bytes);
        self.iter().map(|argument| bytes.split_to(argument.len())).collect()
    }

    /// Returns the size of all arguments, in bytes.
    #[inline]
    pub fn size(self) -> usize {
        match self.ranges() {
            Some((_, ranges)) => ranges.iter().map(|(start, end)| (end - start) as usize).sum(),
            None => self.iter().map(<[u8]>::len).sum(),
        }
    }

    /// Like `iter().for_each`, but faster.
    #[inline]
    pub fn for_each(self, mut visit: impl FnMut(&'a [u8])) {
        match self.ranges() {
            Some((buffer, ranges)) => {
                ranges
                    .iter()
                    .for_each(|(start, end)| visit(&buffer[*start as usize..*end as usize]));
            }
            None => self.iter().for_each(visit),
        }
    }

    /// Returns the receive buffer and the offsets of the arguments in it, if they are all stored inline.
    #[inline]
    fn ranges(self) -> Option<(&'a [u8], &'a [Offsets])> {
        let ListSource::Arguments(Arguments { source: Source::Buffer(buffer), ranges }) =
            self.source
        else {
            return None;
        };
        Some((buffer, ranges.inline.get(self.first as usize..self.end as usize)?))
    }

    /// Returns the number of arguments in the list.
    #[inline]
    pub fn count(&self) -> usize {
        (self.end - self.first) as usize
    }

    /// Returns true if the list has no arguments.
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Returns the argument at `index`, relative to the start of the list.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        let index = (index < self.count()).then(|| self.first as usize + index)?;
        match self.source {
            ListSource::Arguments(arguments) => arguments.get(index),
            ListSource::Shared(arguments) => Some(&arguments[index]),
        }
    }

    /// Iterates over the arguments in order.
    pub fn iter(&self) -> ListIterator<'a> {
        ListIterator { list: *self }
    }
}

impl<'a> IntoIterator for List<'a> {
    type Item = &'a [u8];
    type IntoIter = ListIterator<'a>;

    fn into_iter(self) -> ListIterator<'a> {
        self.iter()
    }
}

impl PartialEq for List<'_> {
    fn eq(&self, other: &List<'_>) -> bool {
        self.count() == other.count() && self.iter().eq(other.iter())
    }
}

impl fmt::Debug for List<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter().map(Escaped)).finish()
    }
}

struct Escaped<'a>(&'a [u8]);

impl fmt::Debug for Escaped<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "\"{}\"", self.0.escape_ascii())
    }
}

/// The iterator returned by `List::iter`.
#[derive(Debug, Clone)]
pub struct ListIterator<'a> {
    list: List<'a>,
}

impl<'a> Iterator for ListIterator<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let argument = self.list.get(0)?;
        self.list.first += 1;
        Some(argument)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.list.count(), Some(self.list.count()))
    }
}

impl ExactSizeIterator for ListIterator<'_> {}

/// A list of alternating keys and values, as in `MSET`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Pairs<'a> {
    list: List<'a>,
}

impl<'a> Pairs<'a> {
    /// Panics if `list` has an odd length.
    pub(crate) fn new(list: List<'a>) -> Pairs<'a> {
        assert!(list.count().is_multiple_of(2), "the parser checked the count");
        Pairs { list }
    }

    /// Returns the number of pairs.
    pub fn count(&self) -> usize {
        self.list.count() / 2
    }

    /// Iterates over the pairs in order. If a key occurs more than once, its last value applies.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let list = self.list;
        (0..self.count()).map(move |index| {
            let key = list.get(2 * index).expect("the index is below the pair count");
            (key, list.get(2 * index + 1).expect("every key has a value"))
        })
    }
}
