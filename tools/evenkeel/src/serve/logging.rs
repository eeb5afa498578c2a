//! Log messages on stderr, with a level that can change at run time.

use std::io::IsTerminal;

use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, reload};

use crate::config::{Config, Log, LogFormat};
use crate::failure::{Exit, Failure};

/// A handle to the process's logger.
pub(super) struct Logger {
    filter: reload::Handle<EnvFilter, Registry>,
}

impl Logger {
    /// Installs the logger. Call it once per process.
    pub(super) fn start(config: &Config) -> Result<Logger, Failure> {
        let log = &config.log;
        let (filter, handle) = reload::Layer::new(filter(log)?);
        let registry = tracing_subscriber::registry().with(filter);
        let output = tracing_subscriber::fmt::layer()
            .with_writer(std::io::stderr)
            .with_ansi(std::io::stderr().is_terminal())
            // A failed write would be reported on the same stderr, and that would panic.
            .log_internal_errors(false);
        match log.format {
            LogFormat::Text => registry.with(output).init(),
            LogFormat::Json => registry.with(output.json()).init(),
        }
        Ok(Logger { filter: handle })
    }

    pub(super) fn set_level(&self, log: &Log) -> Result<(), Failure> {
        self.filter.reload(filter(log)?).expect("the global logger is never dropped");
        Ok(())
    }
}

/// Parses `log.level`.
pub(super) fn filter(log: &Log) -> Result<EnvFilter, Failure> {
    EnvFilter::try_new(&log.level).map_err(|error| {
        Failure::new(Exit::Usage, format!("`log.level` cannot be `{}`", log.level))
            .because(&error)
            .hint("Use error, warn, info, debug or trace.")
    })
}
