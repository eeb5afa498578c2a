//! A logged event, and its text and JSON formats.
//!
//! **Invariant.** A formatted record has no control character, so no message or field can end the
//! line or move a terminal's cursor.

use std::fmt::{self, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_runtime::MEMBER_THREAD_PREFIX;
use tracing::Level;
use tracing::field::{Field, Visit};

use crate::config::{Config, LogFormat};

/// Size at which a message or a field is cut, in bytes.
const TEXT_SIZE_MAX: usize = 8 * 1024;

/// An event with its values.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub time: SystemTime,
    pub level: Level,
    pub target: &'static str,
    pub message: String,
    pub fields: Vec<(&'static str, Value)>,
}

/// The value of a field.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    /// A string. The text format quotes it.
    Text(String),
    /// The output of `Display` or `Debug`.
    Formatted(String),
    Integer(i128),
    Float(f64),
    Bool(bool),
}

/// Formats the records of one node.
#[derive(Debug, Clone)]
pub(super) struct Formatter {
    pub format: LogFormat,
    pub node: String,
    pub cluster: u64,
}

impl Record {
    #[expect(
        clippy::disallowed_methods,
        reason = "log lines have microseconds and are not simulated"
    )]
    pub(super) fn new(level: Level, target: &'static str, message: String) -> Record {
        let time = SystemTime::now().max(UNIX_EPOCH);
        Record { time, level, target, message: shorten(message), fields: Vec::new() }
    }

    pub(super) fn of(event: &tracing::Event<'_>) -> Record {
        let metadata = event.metadata();
        let mut record = Record::new(*metadata.level(), metadata.target(), String::new());
        event.record(&mut record);

        let thread = std::thread::current();
        let member = thread.name().and_then(|name| name.strip_prefix(MEMBER_THREAD_PREFIX));
        let number = member.and_then(|number| number.parse().ok());
        record.fields.extend(number.map(|number| ("member", Value::Integer(number))));
        record
    }

    /// Returns the time in Unix nanoseconds.
    pub(super) fn time_ns(&self) -> u64 {
        self.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
    }

    /// Returns the time as RFC 3339 in UTC.
    pub(super) fn timestamp(&self) -> impl fmt::Display {
        humantime::format_rfc3339_micros(self.time)
    }

    /// Returns the memory that the record occupies, in bytes.
    pub(super) fn size(&self) -> usize {
        let texts = self.fields.iter().map(|(_, value)| match value {
            Value::Text(text) | Value::Formatted(text) => text.capacity(),
            _ => 0,
        });
        let fields = self.fields.capacity() * size_of::<(&str, Value)>() + texts.sum::<usize>();
        size_of::<Record>() + self.message.capacity() + fields
    }

    fn add_text(&mut self, field: &Field, text: String, kind: fn(String) -> Value) {
        match field.name() {
            "message" => self.message = shorten(text),
            name => self.fields.push((name, kind(shorten(text)))),
        }
    }
}

impl Visit for Record {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add_text(field, format!("{value:?}"), Value::Formatted);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add_text(field, value.to_owned(), Value::Text);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), Value::Integer(value.into())));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), Value::Integer(value.into())));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.fields.push((field.name(), Value::Float(value)));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.fields.push((field.name(), Value::Bool(value)));
    }
}

/// Writes the value without quotes or escapes.
impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) | Value::Formatted(text) => formatter.write_str(text),
            Value::Integer(number) => write!(formatter, "{number}"),
            Value::Float(number) => write!(formatter, "{number:?}"),
            Value::Bool(value) => write!(formatter, "{value}"),
        }
    }
}

impl Formatter {
    pub(super) fn new(config: &Config) -> Formatter {
        let node = config.node.name.clone();
        let cluster = config.cluster.id;
        Formatter { format: config.log.format, node, cluster }
    }

    /// Returns the record's line, with its line feed. `has_colour` is for terminals.
    pub(super) fn line(&self, record: &Record, has_colour: bool) -> String {
        let time = record.timestamp();
        let level = record.level.as_str();
        let body = self.body(record);
        let colour = match record.level {
            Level::ERROR => 31,
            Level::WARN => 33,
            Level::INFO => 32,
            _ => 34,
        };
        match self.format {
            LogFormat::Json => body + "\n",
            LogFormat::Text if has_colour => {
                format!("\x1b[2m{time}\x1b[0m \x1b[{colour}m{level:>5}\x1b[0m {body}\n")
            }
            LogFormat::Text => format!("{time} {level:>5} {body}\n"),
        }
    }

    /// Returns the JSON object, or the text that follows the time and the level.
    pub(super) fn body(&self, record: &Record) -> String {
        match self.format {
            LogFormat::Text => escape(&self.text(record)),
            // These characters occur only inside strings, and serde_json leaves some unescaped.
            LogFormat::Json => replace_controls(&self.json(record), |text, control| {
                write!(text, "\\u{:04x}", u32::from(control))
            }),
        }
    }

    fn text(&self, record: &Record) -> String {
        let Formatter { node, cluster, .. } = self;
        let Record { target, message, .. } = record;
        let mut text = format!("{target}: [node={node} cluster={cluster}] {message}");
        for (name, value) in &record.fields {
            let _infallible = match value {
                Value::Text(value) => write!(text, " {name}={value:?}"),
                value => write!(text, " {name}={value}"),
            };
        }
        text
    }

    fn json(&self, record: &Record) -> String {
        let quote = |text: &str| serde_json::Value::from(text).to_string();
        let mut fields = format!("\"message\":{}", quote(&record.message));
        for (name, value) in &record.fields {
            let value = match value {
                Value::Text(text) | Value::Formatted(text) => quote(text),
                Value::Float(number) => serde_json::Value::from(*number).to_string(),
                value => value.to_string(),
            };
            let _infallible = write!(fields, ",{}:{value}", quote(name));
        }
        format!(
            r#"{{"timestamp":"{}","level":"{}","fields":{{{fields}}},"target":{},"node":{},"cluster":{}}}"#,
            record.timestamp(),
            record.level,
            quote(record.target),
            quote(&self.node),
            self.cluster
        )
    }
}

/// Replaces control characters by escapes such as `\n` and `\u{1b}`.
pub(super) fn escape(text: &str) -> String {
    replace_controls(text, |text, control| write!(text, "{}", control.escape_default()))
}

/// Also replaces Unicode's line and paragraph separators, and its overrides of the text direction.
fn replace_controls(text: &str, write: fn(&mut String, char) -> fmt::Result) -> String {
    let mut result = String::with_capacity(text.len() + 1);
    for letter in text.chars() {
        if letter.is_control()
            || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        {
            let _infallible = write(&mut result, letter);
        } else {
            result.push(letter);
        }
    }
    result
}

fn shorten(text: String) -> String {
    match TEXT_SIZE_MAX < text.len() {
        true => format!("{}...", &text[..text.floor_char_boundary(TEXT_SIZE_MAX)]),
        false => text,
    }
}
