//! Commands as one line of text, for reports and repro files.
//!
//! | text | meaning |
//! | --- | --- |
//! | a space | separates words |
//! | `; ` | separates commands |
//! | `""` | the empty word |
//! | `%0a` | one byte, in hexadecimal |
//! | `%(400)` | the previous byte 400 more times |
//!
//! **Invariant.** `parse` returns the commands that `print` was given.

use std::fmt::Write as _;

use crate::Command;

/// A run of one byte is abbreviated from this length on.
const RUN_LENGTH_MIN: usize = 24;
/// No generated value is this long.
const RUN_LENGTH_MAX: usize = 8 << 20;

/// Formats a sequence of commands.
pub fn print(commands: &[Command]) -> String {
    commands.iter().map(|command| print_command(command)).collect::<Vec<_>>().join("; ")
}

/// Formats one command.
pub fn print_command(command: &[Vec<u8>]) -> String {
    command.iter().map(|word| print_word(word)).collect::<Vec<_>>().join(" ")
}

pub(crate) fn print_word(word: &[u8]) -> String {
    if word.is_empty() {
        return "\"\"".to_owned();
    }
    let mut text = String::new();
    for run in word.chunk_by(u8::eq) {
        let is_long = RUN_LENGTH_MIN <= run.len();
        for &byte in if is_long { &run[..1] } else { run } {
            if byte.is_ascii_graphic() && !b"%;\"".contains(&byte) {
                text.push(char::from(byte));
            } else {
                let _ = write!(text, "%{byte:02x}");
            }
        }
        if is_long {
            let _ = write!(text, "%({})", run.len() - 1);
        }
    }
    text
}

/// Parses a sequence of commands. Returns `None` if an escape is invalid or a command is empty.
pub fn parse(text: &str) -> Option<Vec<Command>> {
    let command = |text: &str| {
        let words: Option<Command> = text.split_whitespace().map(parse_word).collect();
        words.filter(|words| !words.is_empty())
    };
    text.split(';').map(command).collect()
}

fn parse_word(text: &str) -> Option<Vec<u8>> {
    if text == "\"\"" {
        return Some(Vec::new());
    }
    let mut parts = text.split('%');
    let mut word = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let rest = if let Some(run) = part.strip_prefix('(') {
            let (count, rest) = run.split_once(')')?;
            let count = count.parse().ok().filter(|count: &usize| *count < RUN_LENGTH_MAX)?;
            word.resize(word.len() + count, *word.last()?);
            rest
        } else {
            let (digits, rest) = part.split_at_checked(2)?;
            word.push(u8::from_str_radix(digits, 16).ok()?);
            rest
        };
        word.extend(rest.bytes());
    }
    Some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_survive_printing_and_parsing() {
        let commands = vec![
            vec![b"SET".to_vec(), (0..=255).collect(), Vec::new()],
            vec![b"\"\"".to_vec(), vec![b'%'; 400], b"a; %(3)".to_vec()],
        ];
        assert_eq!(parse(&print(&commands)), Some(commands));
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in ["", "GET a;", "GET %4", "GET %zz", "GET %(3)", "GET a%(3", "a%(99999999)"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
