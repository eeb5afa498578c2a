//! Signals, and process termination after a fatal error such as a disk failure.

use std::cell::Cell;
use std::error::Error;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::combinators::either;

/// `EX_SOFTWARE` from sysexits.h. The supervisor should restart the process, which recovers from
/// its log.
const EXIT_CODE: i32 = 70;
/// The same code as for an invalid configuration. The supervisor should not restart the process.
const EXIT_CODE_USAGE: i32 = 2;

type FailureHandler = Box<dyn FnOnce(&str)>;

thread_local! {
    static FAILURE_HANDLER: Cell<Option<FailureHandler>> = const { Cell::new(None) };
}

/// From now on, a fatal error or a task's panic on this thread calls `handler` and stops only the thread, for ever.
/// It is for a node within another program.
pub fn contain_failures(handler: impl FnOnce(&str) + 'static) {
    FAILURE_HANDLER.set(Some(Box::new(handler)));
}

/// Returns only if the thread does not contain its failures.
pub(super) fn stop_thread_if_contained(reason: &str) {
    if let Some(handler) = FAILURE_HANDLER.take() {
        tracing::error!(%reason, "fatal error, stopping; the node will recover on restart");
        handler(reason);
        // Unwinding would run code on state that cannot be trusted.
        loop {
            std::thread::park();
        }
    }
}

/// Exits because the process's state can no longer be trusted. Nothing more is written. The
/// supervisor is expected to restart the process, which then recovers.
#[expect(clippy::unused_async, reason = "the simulated version waits here to be dropped")]
pub async fn fail(reason: &str) -> ! {
    fail_now(reason.to_owned())
}

/// Like `fail`, for synchronous code.
pub fn fail_now(reason: String) -> ! {
    stop_thread_if_contained(&reason);
    tracing::error!(%reason, "fatal error, exiting; the node will recover on restart");
    std::process::exit(EXIT_CODE)
}

/// Like `fail_now`, with a typed error, which a simulation's supervisor can inspect.
pub fn fail_with(error: impl Error + 'static) -> ! {
    fail_now(error.to_string())
}

/// Like `fail_with`, for errors that a restart cannot fix. An operator must intervene.
pub fn give_up_with(error: impl Error + 'static) -> ! {
    let reason = error.to_string();
    stop_thread_if_contained(&reason);
    tracing::error!(%reason, "fatal error, exiting; a restart will not fix it");
    std::process::exit(EXIT_CODE_USAGE)
}

/// Waits for SIGTERM or SIGINT.
///
/// # Panics
/// If a signal handler cannot be installed.
pub async fn terminated() {
    let mut interrupt =
        signal(SignalKind::interrupt()).expect("failed to install the SIGINT handler");
    let mut terminate =
        signal(SignalKind::terminate()).expect("failed to install the SIGTERM handler");
    either(terminate.recv(), interrupt.recv()).await;
}

/// The SIGHUP signals that the process receives. Simulated nodes have no equivalent.
#[derive(Debug)]
pub struct Hangups(Signal);

impl Hangups {
    /// Installs the handler. From then on, SIGHUP does not end the process.
    ///
    /// # Panics
    /// If the handler cannot be installed.
    pub fn listen() -> Hangups {
        Hangups(signal(SignalKind::hangup()).expect("failed to install the SIGHUP handler"))
    }

    /// Waits for a signal. Signals that arrived since the previous call count as one.
    pub async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// Installs a handler for SIGUSR1, and returns a future that waits for that signal.
///
/// # Panics
/// If the handler cannot be installed.
pub fn user_signal() -> impl Future<Output = ()> {
    let mut signals =
        signal(SignalKind::user_defined1()).expect("failed to install the SIGUSR1 handler");
    async move {
        signals.recv().await;
    }
}
