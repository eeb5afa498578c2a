//! Glob matching with the semantics of Redis's `stringmatchlen`. All commands that take a pattern,
//! such as `KEYS`, `SCAN MATCH` and `CONFIG GET`, use this matcher.
//!
//! ```text
//! *      zero or more bytes                [abc]   one of the listed bytes
//! ?      any one byte                      [a-z]   one byte in the range (bounds in either order)
//! \x     a literal x, also within [ ]      [^a]    one byte that is not listed
//! ```
//!
//! An unterminated class extends to the end of the pattern. A trailing `\` is a literal. Bytes
//! compare as unsigned.

/// Returns true if the whole of `text` matches `pattern`.
///
/// The cost is at most the product of the two lengths. Only the most recent `*` backtracks, because
/// extending an earlier one could only leave less text for it to match.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut pattern_at = 0;
    let mut text_at = 0;
    // The pattern offset after the most recent `*`, and the text offset at which its match ends.
    let mut star: Option<(usize, usize)> = None;
    while text_at < text.len() {
        let rest = &pattern[pattern_at..];
        if rest.first() == Some(&b'*') {
            pattern_at += 1;
            star = Some((pattern_at, text_at));
        } else if let Some(size) = match_one(rest, text[text_at]) {
            pattern_at += size;
            text_at += 1;
        } else if let Some((after_star, star_end)) = star {
            (pattern_at, text_at) = (after_star, star_end + 1);
            star = Some((after_star, star_end + 1));
        } else {
            return false;
        }
    }
    pattern[pattern_at..].iter().all(|&byte| byte == b'*')
}

/// Matches `byte` against the first element of `pattern`. On a match, returns the element's length.
fn match_one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'[', class @ ..] => {
            let (matched, size) = match_class(class, byte);
            matched.then_some(1 + size)
        }
        [b'\\', literal, ..] => (*literal == byte).then_some(2),
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

/// Returns whether `byte` is in the class, and the class's length. `class` starts after the `[`.
fn match_class(class: &[u8], byte: u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        let size = match &class[at..] {
            [] => return (found != negated, at),
            [b'\\', literal, ..] => {
                found |= *literal == byte;
                2
            }
            [b']', ..] => return (found != negated, at + 1),
            [first, b'-', last, ..] => {
                found |= (*first.min(last)..=*first.max(last)).contains(&byte);
                3
            }
            [literal, ..] => {
                found |= *literal == byte;
                1
            }
        };
        at += size;
    }
}

#[cfg(test)]
mod tests;
