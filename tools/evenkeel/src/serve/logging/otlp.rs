//! The sink for OpenTelemetry: OTLP logs over HTTP, encoded as protobuf.
//!
//! **Invariant.** No error quotes the headers file, which holds secrets.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tracing::Level;
use ureq::Agent;
use ureq::http::{HeaderName, HeaderValue, Uri};
use ureq::tls::TlsConfig;

use self::messages::{
    AnyValue, ExportRequest, ExportResponse, KeyValue, LogRecord, Resource, ResourceLogs, Scalar,
    Scope, ScopeLogs,
};
use super::record::{Record, Value, escape};
use super::sink::{Output, WriteError};
use crate::config::{Config, log};
use crate::failure::{Exit, Failure};
use crate::serve::https::tls_config;

mod messages;

/// Maximum number of records in a request.
const BATCH_COUNT_MAX: usize = 512;
/// Maximum size of a response's body, in bytes.
const RESPONSE_SIZE_MAX: u64 = 64 * 1024;
/// Time after which a request counts as failed.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The statuses after which the OTLP specification lets a client send the same request again.
const RETRYABLE_STATUSES: [u16; 4] = [429, 502, 503, 504];

/// The longest `Retry-After` that is obeyed.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Otlp {
    url: Uri,
    settings: log::Otlp,
    resource: Resource,
    /// `None` if the next write must read the files again.
    client: Option<Client>,
}

struct Client {
    agent: Agent,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Otlp {
    /// Returns the sink, if it is enabled. It reads its files, and does not connect yet.
    pub(super) fn new(config: &Config) -> Result<Option<Otlp>, Failure> {
        let settings = config.log.otlp.clone();
        let Some(url) = settings.url().expect("a loaded configuration is valid") else {
            return Ok(None);
        };
        let attributes = [
            ("service.name", "evenkeel".to_owned()),
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", format!("{}/{}", config.cluster.id, config.node.name)),
            ("evenkeel.node", config.node.name.clone()),
            ("evenkeel.cluster", config.cluster.id.to_string()),
        ];
        let attributes = attributes.map(|(key, text)| attribute(key, &Value::Text(text))).into();
        let client = Some(Client::new(&url, &settings)?);
        Ok(Some(Otlp { url, settings, resource: Resource { attributes }, client }))
    }

    fn encode(&self, records: &[Arc<Record>]) -> Vec<u8> {
        let scope_logs = records.chunk_by(|a, b| a.target == b.target).map(|records| ScopeLogs {
            scope: Some(Scope { name: records[0].target.to_owned() }),
            log_records: records.iter().map(|record| log_record(record)).collect(),
        });
        let resource = Some(self.resource.clone());
        let scope_logs = scope_logs.collect();
        ExportRequest { resource_logs: vec![ResourceLogs { resource, scope_logs }] }.encode_to_vec()
    }
}

impl Output for Otlp {
    fn batch_count_max(&self) -> usize {
        BATCH_COUNT_MAX
    }

    fn write(&mut self, records: &[Arc<Record>]) -> Result<(), WriteError> {
        let body = self.encode(records);
        let client = self.client.take().map_or_else(|| Client::new(&self.url, &self.settings), Ok);
        let client = client.map_err(|failure| WriteError::Temporary(failure.to_string()))?;
        let Client { agent, headers } = self.client.insert(client);
        let request = agent.post(&self.url).content_type("application/x-protobuf");
        let request = headers.iter().fold(request, |it, (name, value)| it.header(name, value));
        let response = request.send(&body);
        let mut response = response.map_err(|error| WriteError::Temporary(error.to_string()))?;
        let status = response.status();
        let body = response.body_mut().with_config().limit(RESPONSE_SIZE_MAX).read_to_vec();
        if !status.is_success() {
            let reason = format!("the receiver answered {status}");
            let header = response.headers().get("retry-after").and_then(|it| it.to_str().ok());
            let delay = header.and_then(|it| retry_delay(it, evenkeel_runtime::clock::wall_ms()));
            return Err(match (RETRYABLE_STATUSES.contains(&status.as_u16()), delay) {
                (true, Some(delay)) => WriteError::Throttled { delay, reason },
                (true, None) => WriteError::Temporary(reason),
                (false, _) => WriteError::Rejected { count: records.len(), reason },
            });
        }
        let response = ExportResponse::decode(&body.unwrap_or_default()[..]).unwrap_or_default();
        match response.partial_success.filter(|partial| partial.rejected_log_records > 0) {
            None => Ok(()),
            Some(partial) => Err(WriteError::Rejected {
                count: records.len().min(partial.rejected_log_records as usize),
                reason: format!("the receiver answered: {}", partial.error_message),
            }),
        }
    }

    fn reopen(&mut self) {
        self.client = None;
    }
}

impl Client {
    fn new(url: &Uri, settings: &log::Otlp) -> Result<Client, Failure> {
        let tls = match (url.scheme_str(), &settings.ca_file) {
            (Some("https"), Some(path)) => {
                tls_config(Some(path)).map_err(|error| failure("ca_file", path).because(&error))?
            }
            (Some("https"), None) => tls_config(None).map_err(|error| {
                Failure::new(Exit::Usage, error.to_string()).hint("Set `log.otlp.ca_file`.")
            })?,
            _ => TlsConfig::default(),
        };
        // The headers go to the configured receiver only: no proxy variable and no redirect applies.
        let agent = Agent::config_builder()
            .tls_config(tls)
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT))
            .user_agent(concat!("evenkeel/", env!("CARGO_PKG_VERSION")));
        let headers = settings.headers_file.as_deref().map(read_headers).transpose()?;
        Ok(Client { agent: agent.build().new_agent(), headers: headers.unwrap_or_default() })
    }
}

fn read_headers(path: &Path) -> Result<Vec<(HeaderName, HeaderValue)>, Failure> {
    let text = fs::File::open(path)
        .and_then(|it| crate::input::read_text(it, 1 << 20))
        .map_err(|it| failure("headers_file", path).because(&it))?;
    let parse = |line: &str| {
        let (name, value) = line.split_once(':')?;
        let mut value: HeaderValue = value.trim().parse().ok()?;
        value.set_sensitive(true);
        Some((name.parse().ok()?, value))
    };
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let headers = lines.map(|(number, line)| {
        let hint = format!("Line {number} must have the form `Name: value`.");
        parse(line).ok_or_else(|| failure("headers_file", path).hint(hint))
    });
    headers.collect()
}

fn failure(key: &str, path: &Path) -> Failure {
    Failure::new(Exit::Usage, format!("cannot use `{}` (`log.otlp.{key}`)", path.display()))
}

fn log_record(record: &Record) -> LogRecord {
    LogRecord {
        time_unix_nano: record.time_ns(),
        observed_time_unix_nano: record.time_ns(),
        severity_number: match record.level {
            Level::ERROR => 17,
            Level::WARN => 13,
            Level::INFO => 9,
            Level::DEBUG => 5,
            Level::TRACE => 1,
        },
        severity_text: record.level.as_str().to_owned(),
        body: Some(AnyValue { value: Some(Scalar::String(escape(&record.message))) }),
        attributes: record.fields.iter().map(|(key, value)| attribute(key, value)).collect(),
    }
}

/// Escapes text, because a collector may write it to a file with one record per line.
fn attribute(key: &str, value: &Value) -> KeyValue {
    let text = || Scalar::String(escape(&value.to_string()));
    let scalar = match *value {
        Value::Integer(number) => i64::try_from(number).map_or_else(|_| text(), Scalar::Int),
        Value::Float(number) => Scalar::Double(number),
        Value::Bool(value) => Scalar::Bool(value),
        Value::Text(_) | Value::Formatted(_) => text(),
    };
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(scalar) }) }
}

/// Reads `Retry-After`, which has seconds or a date.
fn retry_delay(header: &str, now_ms: u64) -> Option<Duration> {
    let now = std::time::UNIX_EPOCH + Duration::from_millis(now_ms);
    let until_date = || httpdate::parse_http_date(header).ok()?.duration_since(now).ok();
    let delay = header.parse().ok().map(Duration::from_secs).or_else(until_date)?;
    (!delay.is_zero()).then_some(delay.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let headers = ["30", "Thu, 01 Jan 1970 00:01:00 GMT", "999999", "0", "soon"];
        let delays = headers.map(|it| super::retry_delay(it, 20_000).map(|it| it.as_secs()));
        assert_eq!(delays, [Some(30), Some(40), Some(3600), None, None]);
    }
}
