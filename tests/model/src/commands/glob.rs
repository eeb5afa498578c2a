//! Glob matching by backtracking, for well-formed patterns.

pub(super) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([b'*', rest @ ..], _) => (0..=text.len()).any(|count| matches(rest, &text[count..])),
        ([], _) | (_, []) => pattern.is_empty() && text.is_empty(),
        ([b'?', rest @ ..], [_, text @ ..]) => matches(rest, text),
        ([b'[', rest @ ..], [byte, text @ ..]) => {
            let Some(end) = rest.iter().position(|found| *found == b']') else { return false };
            is_in_class(&rest[..end], *byte) && matches(&rest[end + 1..], text)
        }
        ([b'\\', literal, rest @ ..] | [literal, rest @ ..], [byte, text @ ..]) => {
            literal == byte && matches(rest, text)
        }
    }
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [] => false,
        [b'^', rest @ ..] => !is_in_class(rest, byte),
        [low, b'-', high, rest @ ..] => (*low..=*high).contains(&byte) || is_in_class(rest, byte),
        [member, rest @ ..] => *member == byte || is_in_class(rest, byte),
    }
}
