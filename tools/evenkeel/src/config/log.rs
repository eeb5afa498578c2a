//! The `log` section.

use serde::{Deserialize, Serialize};

use super::{ConfigError, ensure};

/// Valid log levels, from least to most verbose.
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Log {
    pub level: String,
    pub format: LogFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    Text,
    Json,
}

impl Log {
    /// `tracing` would treat a misspelled level as a module name and then log nothing.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let is_level = |word: &str| LOG_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
        let is_module = |name: &str| {
            let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_:-".contains(&byte);
            !name.is_empty() && name.bytes().all(is_name_byte)
        };
        for part in self.level.split(',') {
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
}
