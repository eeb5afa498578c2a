use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;

fn check(pattern: &str, matching: &[&str], others: &[&str]) {
    for text in matching {
        assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} matches {text}");
    }
    for text in others {
        assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} does not match {text}");
    }
}

#[test]
fn patterns_follow_redis() {
    check("", &[""], &["a"]);
    check("*", &["", "a", "abc"], &[]);
    check("**", &["", "a", "abc"], &[]);
    check("?", &["a"], &["", "ab"]);
    check("a*", &["a", "abc"], &["", "ba"]);
    check("*c", &["c", "abc", "cc"], &["", "ca"]);
    check("a*b*c", &["abc", "aXbYc", "abbcc"], &["acb", "ab"]);
    check("h?llo", &["hello", "hallo"], &["hllo", "heello", "Hello"]);
    check("h[ae]llo", &["hello", "hallo"], &["hillo"]);
    check("h[^e]llo", &["hallo"], &["hello", "hllo"]);
    check("h[a-b]llo", &["hallo", "hbllo"], &["hcllo"]);
    check("h[b-a]llo", &["hallo", "hbllo"], &["hcllo"]);
    check("[a-c]*[0-9]", &["a1", "bxx9"], &["d1", "a"]);
    check(r"a\*b", &["a*b"], &["axb", r"a\*b"]);
    check(r"a\?", &["a?"], &["ab"]);
    check(r"[\]]", &["]"], &[r"\", "["]);
    check(r"[\^a]", &["^", "a"], &["b"]);
    check("[]", &[], &["", "]", "a"]);
    check("[]a]", &[], &["a]", "a", "]"]);
    check("[^]", &["a", "]"], &["", "ab"]);
    check("[abc", &["a", "c"], &["d", "["]);
    check("x[", &[], &["x", "x["]);
    check("[a-", &["a", "-"], &["b"]);
    // The `]` is the upper bound of the range, so the class is unterminated.
    check("[a-]", &["a", "]", "^", "_"], &["-", "b"]);
    check(r"a\", &[r"a\"], &["a"]);
    check("user:*:name", &["user:1:name", "user::name"], &["user:1:names"]);
}

#[test]
fn bytes_are_unsigned() {
    assert!(matches(b"[\x80-\xff]", b"\xc0"));
    assert!(!matches(b"[\x80-\xff]", b"a"));
    assert!(matches(b"?\0*", b"\xff\0\n"));
}

/// The product of the lengths is 4 million. Backtracking at every `*` would take exponential time.
#[test]
fn many_stars_do_not_cause_exponential_backtracking() {
    let pattern = b"a*".repeat(1000);
    let text = b"a".repeat(2000);
    assert!(matches(&pattern, &text));
    assert!(!matches(&[&pattern[..], b"b"].concat(), &text));
}

/// Reference implementation that follows the definition directly. Takes exponential time.
fn reference_match(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], _) => text.is_empty(),
        ([b'*', tail @ ..], _) => {
            reference_match(tail, text)
                || (!text.is_empty() && reference_match(pattern, &text[1..]))
        }
        (_, []) => false,
        (_, [byte, rest @ ..]) => {
            match_one(pattern, *byte).is_some_and(|size| reference_match(&pattern[size..], rest))
        }
    }
}

proptest! {
    #[test]
    fn matcher_agrees_with_reference(pattern in r"[ab*?\[\]\\^-]{0,8}", text in "[ab]{0,8}") {
        let pattern = pattern.as_bytes();
        let text = text.as_bytes();
        prop_assert_eq!(matches(pattern, text), reference_match(pattern, text));
    }

    #[test]
    fn any_bytes_are_a_valid_pattern(
        pattern in prop::collection::vec(any::<u8>(), 0..20),
        text in prop::collection::vec(any::<u8>(), 0..20),
    ) {
        let _matched = matches(&pattern, &text);
        let escaped: Vec<u8> = text.iter().flat_map(|&byte| [b'\\', byte]).collect();
        prop_assert!(matches(&escaped, &text));
    }
}
