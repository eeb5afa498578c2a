//! The error type of all commands: an exit code and one line with the error, its cause and a hint.
//!
//! Scripts and service managers depend on the exit codes, so their meanings must not change.
//! `docs/reference/errors.md` lists them.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

use evenkeel_client::Denial;
use evenkeel_wire::error::ErrorKind;

/// Exit code of a failed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The request was valid but did not succeed, for example a missing key or an error reply.
    Failed = 1,
    /// The command line or the configuration is invalid. Retrying does not help.
    Usage = 2,
    /// A node did not respond, or a port is in use. Retrying may help (`EX_UNAVAILABLE`).
    Unavailable = 69,
    /// A disk failed or an internal invariant was violated. Needs an operator (`EX_SOFTWARE`).
    Internal = 70,
}

/// The error of a failed command.
#[derive(Debug)]
pub(crate) struct Failure {
    /// Exit code of the process.
    pub exit: Exit,
    pub message: String,
    reason: Option<String>,
    hint: Option<String>,
    /// Set if the failure is an error reply of a node.
    pub kind: Option<ErrorKind>,
    /// Set if that reply denies access.
    pub denial: Option<Denial>,
    /// The cause may pass on its own.
    pub is_transient: bool,
}

impl Failure {
    pub(crate) fn transient(self) -> Failure {
        Failure { is_transient: true, ..self }
    }

    /// Creates a failure without a cause or a hint.
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Failure {
        Failure {
            exit,
            message: message.into(),
            reason: None,
            hint: None,
            kind: None,
            denial: None,
            is_transient: exit == Exit::Unavailable,
        }
    }

    /// Adds `error` and its chain of sources as the cause. No other code walks the chain.
    pub(crate) fn because(self, error: &dyn Error) -> Failure {
        let mut reason = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            let text = error.to_string();
            // Some errors already include their source in their message. Do not repeat it.
            if !reason.contains(&text) {
                reason.push_str(": ");
                reason.push_str(&text);
            }
            cause = error.source();
        }
        Failure { reason: Some(reason), ..self }
    }

    /// Creates the failure for an error reply. `node` says who sent it.
    pub(crate) fn from_reply(node: impl fmt::Display, text: &str) -> Failure {
        let denial = Denial::of(text);
        let (exit, hint) = match denial {
            Some(Denial::TlsRequired) => (
                Exit::Usage,
                Some("Pass the cluster's CA with --ca-file, or use --tls if the system trusts it."),
            ),
            Some(Denial::NotAuthenticated) => {
                (Exit::Usage, Some("Pass an API key or a JWT with --token-file or EVENKEEL_TOKEN."))
            }
            Some(Denial::WrongCredential) => {
                (Exit::Usage, Some("Check the token in --token-file or EVENKEEL_TOKEN."))
            }
            Some(Denial::Forbidden) => {
                (Exit::Failed, Some("Use the token of a user who has this permission."))
            }
            Some(Denial::RateLimited) => (Exit::Unavailable, Some("Try again later.")),
            // Redis has no code for this error.
            _ if text.ends_with("cluster support disabled") => (
                Exit::Failed,
                Some(
                    "This is a port for Redis applications: pass that of `listen.resp` with --address.",
                ),
            ),
            _ => (Exit::Failed, None),
        };
        let failure = Failure::new(exit, format!("{node} answered: {text}"));
        Failure {
            kind: Some(ErrorKind::of(text)),
            denial,
            hint: hint.map(str::to_owned),
            ..failure
        }
    }

    /// Adds a hint that tells the user what to do.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Failure {
        Failure { hint: Some(hint.into()), ..self }
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.exit as u8)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { message, .. } = self;
        // Whitespace is collapsed below, because some libraries produce multi-line messages.
        let mut text = message.clone();
        if let Some(reason) = &self.reason {
            text = format!("{text}: {reason}");
        }
        if let Some(hint) = &self.hint {
            text = format!("{}. {hint}", text.trim_end_matches('.'));
        }
        formatter.write_str(&text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests;
