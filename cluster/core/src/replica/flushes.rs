//! Tracks which of this replica's writes are durable.

use alloc::collections::VecDeque;

use crate::consensus::{Micros, Token};

/// **Invariant.** `durable <= issued`, and neither decreases.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Flushes {
    issued: Token,
    durable: Token,
    outstanding: VecDeque<(Token, Micros)>,
    /// The time of the disk's last progress report, including reports of earlier writes by other
    /// shards.
    last_progress_at: Micros,
}

impl Flushes {
    pub(super) fn issue(&mut self, now: Micros) -> Token {
        assert!(self.durable <= self.issued, "a token is durable before it was issued");
        self.issued = Token(self.issued.0 + 1);
        self.outstanding.push_back((self.issued, now));
        self.issued
    }

    pub(super) fn persisted(&mut self, now: Micros, token: Token) {
        assert!(token <= self.issued, "the driver reported a token that was never issued");
        self.last_progress_at = now;
        self.durable = self.durable.max(token);
        while self.outstanding.front().is_some_and(|&(oldest, _)| oldest <= token) {
            self.outstanding.pop_front();
        }
    }

    /// Returns the token that a promise or acknowledgement must wait for: the latest one, unless it
    /// is already durable.
    pub(super) fn pending(&self) -> Option<Token> {
        (self.durable < self.issued).then_some(self.issued)
    }

    pub(super) fn postpone(&mut self, postpone: impl Fn(&mut Micros)) {
        postpone(&mut self.last_progress_at);
        self.outstanding.iter_mut().for_each(|(_, since)| postpone(since));
    }

    /// Returns true if a write has been pending for longer than `timeout` and the disk reported no
    /// progress in that time.
    ///
    /// A busy disk does not count as hung, because the other replicas' disks have the same load. A
    /// leader detects separately that only its own disk is slow; see `Leadership::own_disk_lags`.
    pub(super) fn is_hung(&self, now: Micros, timeout: Micros) -> bool {
        let stalled_since = |since: Micros| since.max(self.last_progress_at);
        self.outstanding
            .front()
            .is_some_and(|&(_, since)| timeout < now.since(stalled_since(since)))
    }
}
