//! The `log` section.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use ureq::http::Uri;

use super::{ByteSize, ConfigError, ensure, value};

/// Valid log levels, from least to most verbose.
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Smallest size at which a file may be rotated, in bytes.
const FILE_SIZE_MIN: u64 = 4 * 1024;
/// Maximum number of rotated files. Each rotation renames all of them.
const FILE_COUNT_MAX: u32 = 1_000;
/// Maximum size of the path of a Unix socket, in bytes.
const SOCKET_PATH_SIZE_MAX: usize = 107;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Log {
    pub level: String,
    pub format: LogFormat,
    pub stderr: bool,
    pub file: LogFile,
    pub audit_file: LogFile,
    pub syslog: Syslog,
    pub otlp: Otlp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogFile {
    #[serde(deserialize_with = "value::optional_path")]
    pub path: Option<PathBuf>,
    pub size_max: ByteSize,
    pub count_max: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Syslog {
    address: Option<String>,
    pub facility: Facility,
}

/// A syslog facility, with its number in RFC 5424.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Facility {
    User = 1,
    Daemon = 3,
    Local0 = 16,
    Local1,
    Local2,
    Local3,
    Local4,
    Local5,
    Local6,
    Local7,
}

/// The address of a syslog server. A host name is resolved at each connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SyslogAddress {
    Unix(PathBuf),
    Udp(String),
    Tcp(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Otlp {
    endpoint: Option<String>,
    #[serde(deserialize_with = "value::optional_path")]
    pub ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "value::optional_path")]
    pub headers_file: Option<PathBuf>,
}

/// Checks a value of `log.level`. `tracing` would treat a misspelled level as a module name and then
/// log nothing.
pub(crate) fn check_level(level: &str) -> Result<(), ConfigError> {
    let is_level = |word: &str| LOG_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
    let is_module = |name: &str| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_:-".contains(&byte);
        !name.is_empty() && name.bytes().all(is_name_byte)
    };
    for part in level.split(',') {
        let is_known = match part.split_once('=') {
            Some((module, level)) => is_module(module) && is_level(level),
            None => is_level(part),
        };
        ensure(is_known, || {
            format!(
                "`{part}` in `log.level` must be a level (off, error, warn, info, debug, trace) \
                 or module=level"
            )
        })?;
    }
    Ok(())
}

impl Log {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        check_level(&self.level)?;
        self.file.check("file")?;
        self.audit_file.check("audit_file")?;
        let syslog = self.syslog.address()?;
        let otlp = self.otlp.url()?;
        let has_sink =
            self.stderr || self.file.path.is_some() || syslog.is_some() || otlp.is_some();
        ensure(has_sink, || {
            "`log.stderr` is false and there is no other sink: set `log.file.path`, \
             `log.syslog.address` or `log.otlp.endpoint`"
                .to_owned()
        })
    }
}

impl LogFile {
    fn check(&self, name: &str) -> Result<(), ConfigError> {
        let LogFile { size_max: ByteSize(size), count_max: count, .. } = *self;
        ensure(size == 0 || FILE_SIZE_MIN <= size, || {
            format!(
                "`log.{name}.size_max` is {size} bytes, must be 0 (no rotation) or at least {} KiB",
                FILE_SIZE_MIN >> 10
            )
        })?;
        ensure((1..=FILE_COUNT_MAX).contains(&count), || {
            format!("`log.{name}.count_max` is {count}, must be 1 to {FILE_COUNT_MAX}")
        })
    }
}

impl Syslog {
    /// Returns the server's address, if the sink is enabled.
    pub(crate) fn address(&self) -> Result<Option<SyslogAddress>, ConfigError> {
        let Some(text) = &self.address else { return Ok(None) };
        let has_port = |rest: &str| {
            let authority = rest.parse::<ureq::http::uri::Authority>();
            authority
                .is_ok_and(|it| !it.host().is_empty() && it.port_u16().is_some_and(|it| it > 0))
                && !rest.contains('@')
        };
        Ok(Some(match text.split_once("://") {
            Some(("udp", rest)) if has_port(rest) => SyslogAddress::Udp(rest.to_owned()),
            Some(("tcp", rest)) if has_port(rest) => SyslogAddress::Tcp(rest.to_owned()),
            Some(("unix", path)) if path.starts_with('/') => {
                ensure(path.len() <= SOCKET_PATH_SIZE_MAX, || {
                    format!(
                        "the path in `log.syslog.address` is {} bytes, must be at most \
                         {SOCKET_PATH_SIZE_MAX}",
                        path.len()
                    )
                })?;
                SyslogAddress::Unix(path.into())
            }
            _ => {
                return Err(ConfigError::Invalid(format!(
                    "`log.syslog.address` is `{text}`, must be udp://HOST:PORT, tcp://HOST:PORT or \
                     unix:///PATH"
                )));
            }
        }))
    }
}

impl Otlp {
    /// Returns the URL to which logs are posted, if the sink is enabled. Errors do not quote the
    /// endpoint, because it may have a password.
    pub(crate) fn url(&self) -> Result<Option<Uri>, ConfigError> {
        let Some(text) = &self.endpoint else { return Ok(None) };
        let parse = |text: &str| {
            let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https"));
            let has_host = |url: &Uri| url.host().is_some_and(|host| !host.is_empty());
            text.parse().ok().filter(is_http).filter(has_host).ok_or_else(|| {
                let message = "`log.otlp.endpoint` must be a URL such as https://collector:4318";
                ConfigError::Invalid(message.to_owned())
            })
        };
        let url = parse(text)?;
        ensure(url.authority().is_some_and(|it| !it.as_str().contains('@')), || {
            "`log.otlp.endpoint` has a user or a password: put an `Authorization` header in \
             `log.otlp.headers_file` instead"
                .to_owned()
        })?;
        ensure(self.ca_file.is_none() || url.scheme_str() == Some("https"), || {
            "`log.otlp.ca_file` is set, but `log.otlp.endpoint` does not use https".to_owned()
        })?;
        if url.path() == "/" && url.query().is_none() {
            return parse(&format!("{}/v1/logs", text.trim_end_matches('/'))).map(Some);
        }
        Ok(Some(url))
    }
}
