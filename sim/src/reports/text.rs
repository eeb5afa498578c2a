//! Writes words, replies and times briefly, for reports.

use evenkeel_wire::reply::Reply;

/// The middle of a longer word is omitted.
const WORD_SIZE_MAX: usize = 48;
/// Of a longer array, only the last elements are shown.
const ELEMENT_COUNT_MAX: usize = 12;

pub(crate) fn seconds(ns: u64) -> String {
    format!("{:.6}s", ns as f64 / 1e9)
}

/// Appends a word without its padding, which is leading zeros or trailing dots.
pub(crate) fn push_word(text: &mut String, word: &[u8]) {
    let start = String::from_utf8_lossy(&word[..word.len().min(WORD_SIZE_MAX)]);
    let end = || String::from_utf8_lossy(&word[word.len().saturating_sub(WORD_SIZE_MAX / 2)..]);
    if word.starts_with(b"00000000") {
        text.extend(["0..", end().trim_start_matches('0')]);
    } else if word.len() <= WORD_SIZE_MAX || word.ends_with(b"...") {
        *text += start.trim_end_matches('.');
    } else {
        text.extend([&*String::from_utf8_lossy(&word[..WORD_SIZE_MAX / 2]), "..", &end()]);
    }
}

pub(crate) fn word(bytes: &[u8]) -> String {
    let mut text = String::new();
    push_word(&mut text, bytes);
    text
}

pub(crate) fn describe(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) | Reply::Verbatim { text: bytes, .. } => word(bytes),
        Reply::Simple(text) => text.to_string(),
        Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(parts) | Reply::Set(parts) => describe_all(parts),
        Reply::Map(fields) => {
            let fields =
                fields.iter().map(|(name, it)| format!("{} {}", describe(name), describe(it)));
            format!("[{}]", Vec::from_iter(fields).join(", "))
        }
        other => format!("{other:?}"),
    }
}

pub(crate) fn describe_all(replies: &[Reply]) -> String {
    let omitted = replies.len().saturating_sub(ELEMENT_COUNT_MAX);
    let first = (omitted != 0).then(|| format!("{omitted} more"));
    let parts = first.into_iter().chain(replies[omitted..].iter().map(describe));
    format!("[{}]", Vec::from_iter(parts).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_and_the_start_of_a_long_array_are_left_out() {
        let values = [format!("{:0>900}", 17), format!("{:.<900}", 18), "ab".repeat(50)];
        let half = "ab".repeat(12);
        assert_eq!(describe_all(&values.map(Reply::bulk)), format!("[0..17, 18, {half}..{half}]"));
        assert!(describe(&Reply::Array(vec![Reply::Null; 20])).starts_with("[8 more, nil, "));
    }
}
