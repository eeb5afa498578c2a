//! The text format of histories, used in failure reports and in the corpus in `testdata/histories`.
//!
//! ```text
//! client  invoked..returned  action key [value]; ... -> answer; ...
//! 1  0..10   set x a -> ok
//! 2  5..?    append x b.                  unknown outcome
//! 3  7..9    set x c -> failed            certainly without effect
//! 1  11..15  get x; del y -> a; no        one transaction
//! ```
//! Answers: `ok` to `set`; a value or `nil` to `get`; `yes` or `no` to `setnx`, `cas` and `del`; a
//! number to `incr` (or `not-a-number`) and to `append` (the size). Keys are one letter.

use std::fmt::{self, Write as _};

use super::linearizability::Operation;
use super::model::{Action, Answer, Step};

/// One operation on an object of several keys.
pub type KeysOperation = Operation<Vec<Step>, Vec<Answer>>;

/// An invalid line in a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseError {
    /// The line number, from 1.
    pub line: usize,
    /// Why the line is invalid.
    pub reason: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.reason)
    }
}

impl std::error::Error for ParseError {}

/// Parses a history. Skips empty lines, lines that begin with `#`, and operations that certainly
/// failed.
///
/// # Errors
/// A line is not a valid operation.
pub fn parse(text: &str) -> Result<Vec<KeysOperation>, ParseError> {
    let mut history = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let operation =
            parse_operation(line).map_err(|reason| ParseError { line: index + 1, reason })?;
        history.extend(operation);
    }
    Ok(history)
}

fn parse_operation(line: &str) -> Result<Option<KeysOperation>, String> {
    let (head, actions) = split_head(line)?;
    let [client, times] = head;
    let client = client.parse().map_err(|_| format!("`{client}` is not a client number"))?;
    let (invoked, returned) =
        times.split_once("..").ok_or_else(|| format!("`{times}` is not `invoked..returned`"))?;
    let invoked = parse_time(invoked)?;
    let (actions, answers) = match actions.split_once("->") {
        Some((actions, answers)) => (actions, Some(answers.trim())),
        None => (actions, None),
    };
    if answers == Some("failed") {
        return Ok(None);
    }
    let input: Vec<Step> =
        actions.split(';').map(|action| parse_action(action.trim())).collect::<Result<_, _>>()?;
    let output = answers.map(|answers| parse_answers(&input, answers)).transpose()?;
    let returned = if returned == "?" { None } else { Some(parse_time(returned)?) };
    if returned.is_some() != output.is_some() {
        return Err("an operation must have both an end time and an answer, or neither".to_owned());
    }
    if returned.is_some_and(|returned| returned <= invoked) {
        return Err("an operation must end after it begins".to_owned());
    }
    Ok(Some(Operation { client, invoked, returned, input, output }))
}

fn split_head(line: &str) -> Result<([&str; 2], &str), String> {
    let (client, rest) = line.split_once(char::is_whitespace).ok_or("missing times")?;
    let (times, rest) =
        rest.trim_start().split_once(char::is_whitespace).ok_or("missing action")?;
    Ok(([client, times], rest.trim()))
}

fn parse_time(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("`{text}` is not a time"))
}

/// Parses the output of `print_step`.
pub(crate) fn parse_action(text: &str) -> Result<Step, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let action = match words[..] {
        ["get", _] => Action::Get,
        ["set", _, value] => Action::Set(value.into()),
        ["setnx", _, value] => Action::SetIfAbsent(value.into()),
        ["cas", _, "nil", value] => Action::CompareAndSet(None, value.into()),
        ["cas", _, expected, value] => Action::CompareAndSet(Some(expected.into()), value.into()),
        ["del", _] => Action::Delete,
        ["incr", _, by] => {
            Action::Increment(by.parse().map_err(|_| format!("`{by}` is not a number"))?)
        }
        ["append", _, value] => Action::Append(value.into()),
        _ => return Err(format!("`{text}` is not an action")),
    };
    Ok((key_number(words[1])?, action))
}

/// Keys are called x, y, z, a, b, c and so on.
const KEY_NAMES: &str = "xyzabcdefghijklmnopqrstuvw";

fn key_number(name: &str) -> Result<usize, String> {
    let is_letter = name.len() == 1;
    let number = KEY_NAMES.find(name).filter(|_| is_letter);
    number.ok_or_else(|| format!("`{name}` is not a key: keys are one letter"))
}

fn key_name(number: usize) -> &'static str {
    &KEY_NAMES[number..=number]
}

fn parse_answers(input: &[Step], text: &str) -> Result<Vec<Answer>, String> {
    let words: Vec<&str> = text.split(';').map(str::trim).collect();
    if words.len() != input.len() {
        return Err(format!("{} actions, {} answers", input.len(), words.len()));
    }
    input.iter().zip(words).map(|((_, action), word)| parse_answer(action, word)).collect()
}

fn parse_answer(action: &Action, word: &str) -> Result<Answer, String> {
    let answer = match (action, word) {
        (Action::Get, "nil") => Answer::Holds(None),
        (Action::Get, value) => Answer::Holds(Some(value.into())),
        (Action::Set(_), "ok") => Answer::Done,
        (Action::SetIfAbsent(_) | Action::CompareAndSet(..) | Action::Delete, "yes") => {
            Answer::Happened(true)
        }
        (Action::SetIfAbsent(_) | Action::CompareAndSet(..) | Action::Delete, "no") => {
            Answer::Happened(false)
        }
        (Action::Increment(_), "not-a-number") => Answer::NotANumber,
        (Action::Increment(_), number) => Answer::Number(
            number.parse().map_err(|_| format!("`{number}` is not an answer to incr"))?,
        ),
        (Action::Append(_), size) => {
            Answer::Size(size.parse().map_err(|_| format!("`{size}` is not an answer to append"))?)
        }
        _ => return Err(format!("`{word}` is not an answer to {action:?}")),
    };
    Ok(answer)
}

/// Formats an operation as one line, without a newline.
pub fn print(operation: &KeysOperation) -> String {
    let mut line = format!("{}  {}..", operation.client, operation.invoked);
    match operation.returned {
        Some(returned) => write!(line, "{returned}  "),
        None => write!(line, "?  "),
    }
    .expect("writing to a string cannot fail");
    line += &joined(operation.input.iter().map(print_step));
    if let Some(output) = &operation.output {
        line += " -> ";
        line += &joined(output.iter().map(print_answer));
    }
    line
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join("; ")
}

/// Formats one action.
pub(crate) fn print_step(step: &Step) -> String {
    let mut text = String::new();
    push_step(&mut text, step);
    text
}

/// Appends the output of `print_step` to `text`.
pub(crate) fn push_step(text: &mut String, (key, action): &Step) {
    let key = key_name(*key);
    match action {
        Action::Get => text.extend(["get ", key]),
        Action::Set(value) => text.extend(["set ", key, " ", value]),
        Action::SetIfAbsent(value) => text.extend(["setnx ", key, " ", value]),
        Action::CompareAndSet(expected, value) => {
            text.extend(["cas ", key, " ", expected.as_deref().unwrap_or("nil"), " ", value]);
        }
        Action::Delete => text.extend(["del ", key]),
        Action::Increment(by) => text.extend(["incr ", key, " ", &by.to_string()]),
        Action::Append(value) => text.extend(["append ", key, " ", value]),
    }
}

/// Formats one answer.
pub(crate) fn print_answer(answer: &Answer) -> String {
    let mut text = String::new();
    push_answer(&mut text, answer);
    text
}

/// Appends the output of `print_answer` to `text`.
pub(crate) fn push_answer(text: &mut String, answer: &Answer) {
    match answer {
        Answer::Holds(value) => text.push_str(value.as_deref().unwrap_or("nil")),
        Answer::Done => text.push_str("ok"),
        Answer::Happened(true) => text.push_str("yes"),
        Answer::Happened(false) => text.push_str("no"),
        Answer::Number(number) => text.push_str(&number.to_string()),
        Answer::Size(size) => text.push_str(&size.to_string()),
        Answer::NotANumber => text.push_str("not-a-number"),
    }
}

/// Returns the highest key index that occurs, plus one.
pub fn key_count(history: &[KeysOperation]) -> usize {
    let keys = history.iter().flat_map(|operation| &operation.input).map(|step| step.0 + 1);
    keys.max().unwrap_or(1)
}
