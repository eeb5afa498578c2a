//! Parses the text of a configuration file, and explains common syntax errors.

use yaml_serde::Value;

use super::{ConfigError, one_line};

const NO_BREAK_SPACE: char = '\u{a0}';

/// Returns the file's top-level mapping, or `None` if the file is empty or has only comments.
pub(super) fn parse(name: &str, text: &str) -> Result<Option<Value>, ConfigError> {
    let syntax = |reason: String| ConfigError::Syntax { origin: name.to_owned(), reason };
    let text: String = text.lines().map(with_plain_spaces).collect();
    let mut value: Value =
        yaml_serde::from_str(&text).map_err(|error| syntax(explain(&text, &error)))?;
    value.apply_merge().map_err(|error| syntax(error.to_string()))?;
    match value {
        Value::Null => Ok(None),
        Value::Mapping(_) => Ok(Some(value)),
        other => Err(syntax(format!("found `{}`", one_line(&other)))),
    }
}

/// Replaces the no-break spaces that text copied from a web page has in the indentation and after
/// a colon. YAML would make them part of the key.
fn with_plain_spaces(line: &str) -> String {
    let content = line.trim_start_matches([' ', NO_BREAK_SPACE]);
    let indentation = line[..line.len() - content.len()].replace(NO_BREAK_SPACE, " ");
    let content = content.trim_end_matches(NO_BREAK_SPACE).replace(":\u{a0}", ": ");
    format!("{indentation}{content}\n")
}

/// Adds the probable cause to a syntax error.
fn explain(text: &str, error: &yaml_serde::Error) -> String {
    let line = error.location().and_then(|at| text.lines().nth(at.line().checked_sub(1)?));
    let line = line.unwrap_or_default();
    let advice = if line.trim_start_matches(' ').starts_with('\t') {
        "; indent with spaces, not tabs"
    } else if line.contains("]:") {
        "; put an IPv6 address in quotes, as in \"[::1]:7001\""
    } else if line.contains('\\') {
        "; put text with a backslash in single quotes"
    } else {
        ""
    };
    format!("{error}{advice}")
}
