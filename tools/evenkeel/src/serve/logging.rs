//! The logger of a node: it passes each `tracing` event to the sinks and to the recent events.
//!
//! **Invariant.** Logging never waits for a sink, except for `FLUSH_TIME_MAX` before the process
//! exits. Each sink has its own thread and a bounded queue.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use evenkeel_gateway::gateway::{Event, Gateway, LogControl};
use evenkeel_runtime::clock;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata, Subscriber, span};

use self::events::Events;
use self::file::RotatingFile;
use self::filter::Filter;
use self::otlp::Otlp;
use self::record::{Formatter, Record, Value};
use self::sink::{Output, Sink};
use self::stderr::Stderr;
use self::syslog::Syslog;
use crate::config::{Config, Log};
use crate::failure::{Exit, Failure};

mod events;
mod file;
mod filter;
mod otlp;
mod record;
mod sink;
mod stderr;
mod syslog;

/// The target of audit events.
const AUDIT_TARGET: &str = "audit";
/// The name of the sink that gets only audit events.
const AUDIT_SINK: &str = "audit_file";
const STDERR_SINK: &str = "stderr";
/// The module that logs an error only immediately before it ends the process.
const FATAL_TARGET: &str = "evenkeel_runtime::production::process";
/// How long an exit waits for slow sinks.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

static STATE: OnceLock<State> = OnceLock::new();

/// A handle to the process's logger.
#[derive(Clone, Copy)]
pub(super) struct Logger(&'static State);

struct State {
    filter: Mutex<Filter>,
    sinks: Vec<Arc<Sink>>,
    events: Mutex<Events>,
}

/// Checks the files that the `log` section names, without creating any.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    file::check(config)?;
    Otlp::new(config).map(drop)
}

/// Waits until the working sinks have written all lines. Call it before the process exits.
pub(super) fn flush() {
    if let Some(state) = STATE.get() {
        state.flush();
    }
}

impl Logger {
    /// Installs the logger. Call it once per process.
    pub(super) fn start(config: &Config) -> Result<Logger, Failure> {
        let filter = Mutex::new(parse_level(&config.log)?);
        let sinks = outputs(config)?.into_iter().map(|(name, output)| Sink::start(name, output));
        let sinks = sinks.collect::<Result<_, _>>().map_err(|error| {
            Failure::new(Exit::Internal, "cannot start a logging thread").because(&error)
        })?;
        let logger =
            Logger(STATE.get_or_init(|| State { filter, sinks, events: Mutex::default() }));
        tracing::subscriber::set_global_default(logger).expect("the logger starts only once");
        logger.log_panics();
        Ok(logger)
    }

    /// Lets the gateway's clients read the events and change the level.
    pub(super) fn attach(self, gateway: &Gateway) {
        gateway.set_log_control(Rc::new(self));
    }

    /// Applies `log.level` if it differs from `previous`, so that a reload for another reason does
    /// not undo `PUT /v1/log-level`.
    pub(super) fn reload_level(self, log: &Log, previous: &Log) -> Result<(), Failure> {
        if log.level != previous.level {
            self.0.set_filter(parse_level(log)?);
        }
        Ok(())
    }

    /// Makes the sinks open their files and connections again.
    pub(super) fn reopen(self) {
        self.0.sinks.iter().for_each(|sink| sink.reopen());
    }

    /// Writes the last lines, including the failure that ends the node. The caller prints that
    /// failure to standard error.
    pub(super) fn finish(self, failure: Option<&Failure>) {
        if let Some(failure) = failure {
            let record =
                Arc::new(Record::new(Level::ERROR, "evenkeel::serve", failure.to_string()));
            let sinks = self.0.sinks_for(record.level, record.target);
            sinks.filter(|sink| sink.name != STDERR_SINK).for_each(|sink| sink.push(&record));
        }
        self.0.flush();
    }

    /// The standard hook writes only to standard error, and blocks if that is a full pipe.
    fn log_panics(self) {
        std::panic::set_hook(Box::new(move |panic| {
            let thread = std::thread::current();
            let message = format!(
                "thread `{}` panicked at {}: {}",
                thread.name().unwrap_or("unnamed"),
                panic.location().map(ToString::to_string).unwrap_or_default(),
                panic.payload_as_str().unwrap_or("no message"),
            );
            let mut record = Record::new(Level::ERROR, "evenkeel::panic", message);
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                record.fields.push(("backtrace", Value::Text(backtrace.to_string())));
            }
            // A panic is reported at every level.
            let record = Arc::new(record);
            let sinks = self.0.sinks.iter().filter(|sink| sink.name != AUDIT_SINK);
            sinks.for_each(|sink| sink.push(&record));
            self.0.flush();
        }));
    }
}

impl State {
    fn sinks_for(&self, level: Level, target: &str) -> impl Iterator<Item = &Arc<Sink>> {
        let is_enabled = lock(&self.filter).enables(target, level);
        let is_audit = target == AUDIT_TARGET;
        self.sinks
            .iter()
            .filter(move |it| if it.name == AUDIT_SINK { is_audit } else { is_enabled })
    }

    fn set_filter(&self, filter: Filter) {
        *lock(&self.filter) = filter;
        tracing::callsite::rebuild_interest_cache();
    }

    fn flush(&self) {
        let deadline_us = clock::monotonic_us() + FLUSH_TIME_MAX.as_micros() as u64;
        self.sinks.iter().for_each(|sink| sink.retry_now());
        for sink in &self.sinks {
            let left_us = deadline_us.saturating_sub(clock::monotonic_us());
            sink.wait_until_written(Duration::from_micros(left_us));
        }
    }
}

/// `tracing` caches the result of `enabled` for each call site. Spans are not used.
impl Subscriber for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let mut sinks = self.0.sinks_for(*metadata.level(), metadata.target());
        metadata.is_event() && (events::includes(metadata) || sinks.next().is_some())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(lock(&self.0.filter).most_verbose().max(events::LEVEL_MAX))
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let record = Arc::new(Record::of(event));
        if events::includes(event.metadata()) {
            lock(&self.0.events).add(&record);
        }
        self.0.sinks_for(record.level, record.target).for_each(|sink| sink.push(&record));
        if record.level == Level::ERROR && record.target == FATAL_TARGET {
            self.0.flush();
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

impl LogControl for Logger {
    fn level(&self) -> String {
        lock(&self.0.filter).text().to_owned()
    }

    fn set_level(&self, level: &str) -> Result<(), String> {
        self.0.set_filter(Filter::parse(level)?);
        Ok(())
    }

    fn events(&self) -> Vec<Event> {
        lock(&self.0.events).newest_first()
    }

    fn dropped_lines(&self) -> Vec<(&'static str, u64)> {
        self.0.sinks.iter().map(|sink| (sink.name, sink.dropped_count())).collect()
    }
}

/// The name of a sink, and its destination.
type NamedOutput = (&'static str, Box<dyn Output>);

/// Opens the files of the enabled sinks. The other sinks connect on their own threads.
fn outputs(config: &Config) -> Result<Vec<NamedOutput>, Failure> {
    let log = &config.log;
    let formatter = Formatter::new(config);
    file::check(config)?;
    let mut outputs: Vec<NamedOutput> = Vec::new();
    if log.stderr {
        outputs.push((STDERR_SINK, Box::new(Stderr::new(formatter.clone()))));
    }
    if let Some(syslog) = Syslog::new(&log.syslog, formatter.clone()) {
        outputs.push(("syslog", Box::new(syslog)));
    }
    if let Some(otlp) = Otlp::new(config)? {
        outputs.push(("otlp", Box::new(otlp)));
    }
    for (name, settings) in [("file", &log.file), (AUDIT_SINK, &log.audit_file)] {
        if let Some(file) = RotatingFile::open(name, settings, formatter.clone())? {
            outputs.push((name, Box::new(file)));
        }
    }
    Ok(outputs)
}

fn parse_level(log: &Log) -> Result<Filter, Failure> {
    Filter::parse(&log.level).map_err(|reason| Failure::new(Exit::Usage, reason))
}

/// Ignores poisoning, because the logger must still work after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
