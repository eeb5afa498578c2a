//! Matches Lua patterns. Lua's own matcher can take exponential time, and cannot be interrupted.
//!
//! A pattern is parsed into items, which are matched with an explicit stack of alternatives.

use std::ops::Range;

use mlua::{Error, Result};

use crate::meter::charge;

const CAPTURE_COUNT_MAX: usize = 32;
const SIZE_MAX: usize = 64 * 1024;

/// The matcher reports its steps in batches of this size.
const STEP_BATCH: usize = 4096;

pub(super) struct Pattern<'a> {
    pub(super) is_anchored: bool,
    items: Vec<Item<'a>>,
    /// The captures of the latest match.
    pub(super) captures: Vec<Capture>,
    step_count: usize,
}

#[derive(Clone)]
pub(super) struct Capture {
    pub(super) range: Range<usize>,
    /// It is `()`, which yields a number.
    pub(super) is_position: bool,
}

#[derive(Clone, Copy)]
enum Item<'a> {
    /// The longest run of bytes, with a minimum and a maximum length.
    Longest(Class<'a>, usize, usize),
    Shortest(Class<'a>),
    Open(usize),
    Close(usize),
    BackReference(usize),
    Balanced(u8, u8),
    Frontier(Class<'a>),
    End,
}

/// The text that stands for one byte: `x`, `.`, `%x` or `[set]`.
#[derive(Clone, Copy)]
struct Class<'a>(&'a [u8]);

/// A repeated item, and the bytes that it takes beyond its minimum.
type Alternative = (usize, Range<usize>);

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Result<Pattern<'a>> {
        if SIZE_MAX < text.len() {
            return Err(Error::runtime(format!("the pattern is longer than {SIZE_MAX} bytes")));
        }
        let is_anchored = text.starts_with(b"^");
        let mut rest = &text[usize::from(is_anchored)..];
        let mut items = Vec::new();
        let mut captures = Vec::new();
        let mut open = Vec::new();
        while !rest.is_empty() {
            let (item, size) = match *rest {
                [b'(', ..] if captures.len() == CAPTURE_COUNT_MAX => fail("too many captures")?,
                [b'(', ..] => {
                    open.push(captures.len());
                    captures.push(Capture { range: 0..0, is_position: rest.starts_with(b"()") });
                    (Item::Open(captures.len() - 1), 1)
                }
                [b')', ..] => match open.pop() {
                    Some(index) => (Item::Close(index), 1),
                    None => fail("invalid pattern capture")?,
                },
                [b'$'] => (Item::End, 1),
                [b'%', b'b', first, last, ..] => (Item::Balanced(first, last), 4),
                [b'%', b'b', ..] => fail("unbalanced pattern")?,
                [b'%', b'f', b'[', ..] => {
                    Class::parse(&rest[2..]).map(|set| (Item::Frontier(set), 2 + set.0.len()))?
                }
                [b'%', b'f', ..] => fail("missing '[' after '%f' in pattern")?,
                [b'%', digit @ b'0'..=b'9', ..] => match usize::from(digit.wrapping_sub(b'1')) {
                    it if it < captures.len() && !open.contains(&it) => {
                        (Item::BackReference(it), 2)
                    }
                    _ => fail("invalid capture index")?,
                },
                _ => {
                    let class = Class::parse(rest)?;
                    let size = class.0.len();
                    match rest.get(size) {
                        Some(b'*') => (Item::Longest(class, 0, usize::MAX), size + 1),
                        Some(b'+') => (Item::Longest(class, 1, usize::MAX), size + 1),
                        Some(b'?') => (Item::Longest(class, 0, 1), size + 1),
                        Some(b'-') => (Item::Shortest(class), size + 1),
                        _ => (Item::Longest(class, 1, 1), size),
                    }
                }
            };
            items.push(item);
            rest = &rest[size..];
        }
        if !open.is_empty() {
            return fail("unfinished capture");
        }
        Ok(Pattern { is_anchored, items, captures, step_count: 0 })
    }

    /// Returns the first match that starts at or after `from`.
    pub(super) fn search(&mut self, text: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        let mut alternatives = Vec::new();
        for start in (from..=text.len()).take(if self.is_anchored { 1 } else { usize::MAX }) {
            let mut state = Some((0, start));
            while let Some((index, at)) = state {
                self.count(1)?;
                if index == self.items.len() {
                    return Ok(Some(start..at));
                }
                state = match self.advance(index, text, at, &mut alternatives)? {
                    Some(size) => Some((index + 1, at + size)),
                    None => self.backtrack(text, &mut alternatives)?,
                };
            }
        }
        Ok(None)
    }

    /// Returns the number of bytes that an item matches at its first attempt.
    fn advance(
        &mut self,
        index: usize,
        text: &[u8],
        at: usize,
        alternatives: &mut Vec<Alternative>,
    ) -> Result<Option<usize>> {
        let rest = &text[at..];
        match self.items[index] {
            Item::Longest(class, min, max) => {
                let mut size = 0;
                while size < max && self.has(class, rest.get(size))? {
                    size += 1;
                }
                alternatives.extend((min < size).then_some((index, at + min..at + size)));
                return Ok((min <= size).then_some(size));
            }
            Item::Shortest(_) => alternatives.push((index, at..at)),
            Item::Open(capture) => self.captures[capture].range = at..at,
            Item::Close(capture) => self.captures[capture].range.end = at,
            Item::BackReference(capture) => {
                let Capture { range, is_position } = self.captures[capture].clone();
                let size = range.len();
                self.count(size)?;
                return Ok((!is_position && rest.starts_with(&text[range])).then_some(size));
            }
            Item::Balanced(first, last) if rest.first() == Some(&first) => {
                let mut depth = 1;
                let inner = rest[1..].iter().position(|byte| {
                    depth += if *byte == last { -1 } else { i32::from(*byte == first) };
                    depth == 0
                });
                return self.count(inner.unwrap_or(rest.len())).map(|()| inner.map(|it| it + 2));
            }
            Item::Frontier(set) => {
                let [before, after] = [text[..at].last(), rest.first()].map(|it| it.or(Some(&0)));
                return Ok((!self.has(set, before)? && self.has(set, after)?).then_some(0));
            }
            Item::End if rest.is_empty() => (),
            Item::End | Item::Balanced(..) => return Ok(None),
        }
        Ok(Some(0))
    }

    /// Changes the length of the latest repetition that allows it. Returns where to continue.
    fn backtrack(
        &mut self,
        text: &[u8],
        alternatives: &mut Vec<Alternative>,
    ) -> Result<Option<(usize, usize)>> {
        while let Some((index, Range { start, end })) = alternatives.pop() {
            let item = self.items[index];
            let end = match item {
                Item::Shortest(class) if self.has(class, text.get(end))? => end + 1,
                Item::Longest(..) if start < end => end - 1,
                _ => continue,
            };
            alternatives.push((index, start..end));
            return Ok(Some((index + 1, end)));
        }
        Ok(None)
    }

    fn has(&mut self, class: Class<'_>, byte: Option<&u8>) -> Result<bool> {
        self.count(class.0.len().div_ceil(8)).map(|()| byte.is_some_and(|byte| class.has(*byte)))
    }

    pub(super) fn count(&mut self, step_count: usize) -> Result<()> {
        self.step_count += step_count;
        match self.step_count {
            ..STEP_BATCH => Ok(()),
            _ => charge(std::mem::take(&mut self.step_count) as u64),
        }
    }
}

impl<'a> Class<'a> {
    fn parse(text: &'a [u8]) -> Result<Class<'a>> {
        let mut end = match text {
            [b'%'] => return fail("malformed pattern (ends with '%')"),
            [b'%', ..] => return Ok(Class(&text[..2])),
            [b'[', b'^', ..] => 2,
            [b'[', ..] => 1,
            _ => return Ok(Class(&text[..1])),
        };
        // The first member of a set may be `]`.
        while let Some(byte) = text.get(end) {
            end += if *byte == b'%' { 2 } else { 1 };
            if text.get(end) == Some(&b']') {
                return Ok(Class(&text[..=end]));
            }
        }
        fail("malformed pattern (missing ']')")
    }

    fn has(self, byte: u8) -> bool {
        match self.0 {
            [b'.'] => true,
            [b'%', name] => is_in_named_class(*name, byte),
            [b'[', b'^', members @ .., _] => !is_in_set(members, byte),
            [b'[', members @ .., _] => is_in_set(members, byte),
            literal => literal == [byte],
        }
    }
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    let mut is_found = false;
    while !is_found {
        (is_found, members) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named_class(*name, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
    }
    true
}

fn is_in_named_class(name: u8, byte: u8) -> bool {
    name.is_ascii_lowercase()
        == match name.to_ascii_lowercase() {
            b'a' => byte.is_ascii_alphabetic(),
            b'c' => byte.is_ascii_control(),
            b'd' => byte.is_ascii_digit(),
            b'l' => byte.is_ascii_lowercase(),
            b'p' => byte.is_ascii_punctuation(),
            b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
            b'u' => byte.is_ascii_uppercase(),
            b'w' => byte.is_ascii_alphanumeric(),
            b'x' => byte.is_ascii_hexdigit(),
            b'z' => byte == 0,
            _ => return name == byte,
        }
}

fn fail<T>(message: &str) -> Result<T> {
    Err(Error::runtime(message))
}
