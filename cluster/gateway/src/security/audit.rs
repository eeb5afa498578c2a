//! The audit log: structured `tracing` events with the target `audit`.
//!
//! **Invariant.** No event has a secret, and text from a client passes through [`quote`].

use std::net::SocketAddr;

use super::credentials::api_key::without_secret;
use super::{Denial, Identity, Login, Subject};
use crate::protocol::Listener;

/// Maximum size of a quoted text before escaping, in bytes.
const QUOTE_SIZE_MAX: usize = 128;
/// Maximum number of arguments of an admin action in its event.
const ARGUMENT_COUNT_MAX: usize = 32;

/// Returns a client's bytes as short printable ASCII, without the secret of an API key.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let kept = without_secret(&bytes[..bytes.len().min(QUOTE_SIZE_MAX)]);
    format!("{}{}", kept.escape_ascii(), if kept.len() < bytes.len() { "..." } else { "" })
}

pub(super) fn login(subject: Subject<'_>) {
    tracing::info!(
        target: "audit", event = "login", user = user(subject), address = %subject.client.address,
        key_id = subject.login.and_then(Login::key_id),
        protocol = subject.front_end.name(), "a client logged in"
    );
}

pub(super) fn login_ended(client: &Identity, login: &Login, reason: &str) {
    tracing::info!(
        target: "audit", event = "login_ended", user = quote(login.principal.name.as_bytes()),
        key_id = login.key_id(),
        address = %client.address, reason, "the credential of an open connection is no longer valid"
    );
}

pub(super) fn denial(subject: Subject<'_>, key_id: Option<&str>, command: &str, denial: &Denial) {
    let event = match denial {
        Denial::WrongCredential(_) | Denial::Unavailable(_) => "login_failed",
        Denial::NotAuthenticated | Denial::Forbidden(_) => "denied",
        Denial::RateLimited(_) => "rate_limited",
    };
    tracing::warn!(
        target: "audit", event, user = user(subject), address = %subject.client.address,
        protocol = subject.front_end.name(), key_id, command, reason = denial.reason(),
        "a request was refused"
    );
}

pub(super) fn connection_refused(listener: Listener, address: SocketAddr, reason: &str) {
    tracing::warn!(
        target: "audit", event = "connection_refused", %address, listener = listener.name(), reason,
        "a connection was refused"
    );
}

/// Records that an admin action was allowed and is about to start.
pub(crate) fn admin_action<'a>(
    subject: Subject<'_>,
    command: &str,
    arguments: impl Iterator<Item = &'a [u8]>,
) {
    let arguments = arguments.take(ARGUMENT_COUNT_MAX).map(quote).collect::<Vec<_>>().join(" ");
    tracing::info!(
        target: "audit", event = "admin", user = user(subject), address = %subject.client.address,
        key_id = subject.login.and_then(Login::key_id),
        protocol = subject.front_end.name(), command, arguments, "an admin action was requested"
    );
}

fn user(subject: Subject<'_>) -> Option<String> {
    subject.login.map(|login| quote(login.principal.name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_one_short_line() {
        assert_eq!(quote(b"a\r\n\x1b[2J\xff"), r"a\r\n\x1b[2J\xff");
        assert_eq!(quote(&[b'x'; 1000]).len(), QUOTE_SIZE_MAX + 3);
    }
}
