//! The session table, which deduplicates retried writes (Ongaro 2014, §6.3).
//!
//! A session is opened by a log entry, and the index of that entry is its unique id. Each write
//! carries a session and a sequence number, and the table records which of them have been applied.
//!
//! **Invariant.** A write with a session is applied at most once, however often it is retried. The
//! table is replicated state, so every replica evicts the same session at the same log index.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::encoding::Reader;
use crate::encoding::entry::{RequestId, put_bytes};
use crate::encoding::reply::OK;

/// Maximum number of sessions in a group. Beyond it, the least recently used one is evicted.
const SESSION_COUNT_MAX: usize = 1024;

/// Number of sessions that keep their saved replies, unless an entry gives another. It must be more
/// than the cluster has nodes. Each process run leaves a session behind with the replies that were in
/// flight, and every checkpoint would write all of those again.
const SESSIONS_WITH_REPLIES_MAX: usize = 8;

/// Maximum number of unacknowledged writes that one session remembers.
pub(crate) const SESSION_WINDOW_MAX: usize = 65_536;

/// A longer reply counts as long: its write shares no entry, and waits if the session is full.
pub(crate) const SAVED_REPLY_SIZE_MAX: usize = 1024;

/// See `Sessions::is_full_for`.
const SAVED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The session table of one group.
#[derive(Debug, Clone, PartialEq, Eq, Default, evenkeel_derive::Tables)]
pub(crate) struct Sessions {
    sessions: BTreeMap<u64, Session>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, evenkeel_derive::Tables)]
struct Session {
    /// The log index of the last entry that used the session.
    last_used: u64,
    acknowledged_below: u64,
    /// The sequences and replies of applied but unacknowledged writes, sorted by sequence.
    applied: VecDeque<(u64, SavedReply)>,
}

/// A saved reply. The most common one, `OK`, is not allocated.
type SavedReply = Cow<'static, [u8]>;

fn saved(reply: &[u8]) -> SavedReply {
    if reply == OK { Cow::Borrowed(OK) } else { Cow::Owned(reply.to_vec()) }
}

impl Session {
    /// Finds a sequence in `applied`, with the result of a binary search.
    fn position_of(&self, sequence: u64) -> Result<usize, usize> {
        if self.applied.back().is_none_or(|(last, _)| *last < sequence) {
            return Err(self.applied.len());
        }
        self.applied.binary_search_by_key(&sequence, |(applied, _)| *applied)
    }

    /// Marks all sequences below `below` as acknowledged and drops their replies.
    fn acknowledge(&mut self, below: u64) {
        self.acknowledged_below = self.acknowledged_below.max(below);
        while self.applied.front().is_some_and(|(sequence, _)| *sequence < below) {
            self.applied.pop_front();
        }
    }

    /// Drops the saved replies, but still remembers which writes were applied.
    fn forget_replies(&mut self) {
        while self.applied.front().is_some_and(|(first, _)| *first == self.acknowledged_below) {
            self.acknowledge(self.acknowledged_below + 1);
        }
        self.applied.iter_mut().for_each(|(_, reply)| *reply = Cow::Borrowed(&[]));
        self.applied.shrink_to_fit();
    }
}

/// The result of looking up a write in the session table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SessionLookup {
    /// The write has not been applied.
    New,
    /// The write has been applied. Holds its reply, which is empty if it was not kept.
    Applied(Vec<u8>),
    /// The session does not exist or was evicted, so it is unknown whether the write was applied.
    NoSession,
}

impl Sessions {
    /// Opens the session whose id is the log index `index`.
    pub(crate) fn open(&mut self, index: u64) {
        self.open_keeping(index, None);
    }

    /// Like `open`. `kept_count` replaces `SESSIONS_WITH_REPLIES_MAX`.
    pub(crate) fn open_keeping(&mut self, index: u64, kept_count: Option<u32>) {
        let kept_count = kept_count.map_or(SESSIONS_WITH_REPLIES_MAX, |count| count as usize);
        let count_max = if buggify(BuggifyPoint::FewSessions) { 6 } else { SESSION_COUNT_MAX };
        if self.sessions.len() == count_max {
            let idle = self.sessions.iter().min_by_key(|(id, session)| (session.last_used, **id));
            let idle = *idle.expect("the table is full, so not empty").0;
            self.sessions.remove(&idle);
        }
        self.sessions.insert(index, Session { last_used: index, ..Session::default() });
        let with_replies = self.sessions.values_mut().filter(|session| !session.applied.is_empty());
        let mut by_use: Vec<&mut Session> = with_replies.collect();
        by_use.sort_unstable_by_key(|session| Reverse(session.last_used));
        by_use.into_iter().skip(kept_count).for_each(Session::forget_replies);
    }

    /// Returns whether a write has been applied.
    pub(crate) fn lookup(&self, request_id: RequestId) -> SessionLookup {
        if request_id.session == 0 {
            return SessionLookup::New;
        }
        let Some(session) = self.sessions.get(&request_id.session) else {
            return SessionLookup::NoSession;
        };
        if request_id.sequence < session.acknowledged_below {
            return SessionLookup::Applied(Vec::new()); // The sender already has the reply.
        }
        match session.position_of(request_id.sequence) {
            Ok(at) => SessionLookup::Applied(session.applied[at].1.to_vec()),
            Err(_) => SessionLookup::New,
        }
    }

    /// Returns whether a write with a long reply must wait, because its session holds too many bytes that are
    /// not acknowledged. The oldest write of a session never waits.
    pub(crate) fn is_full_for(
        &self,
        RequestId { session, sequence, acknowledged_below }: RequestId,
    ) -> bool {
        let saved = self.sessions.get(&session).into_iter().flat_map(|it| it.applied.iter().rev());
        let sizes =
            saved.take_while(|(it, _)| acknowledged_below <= *it).map(|(_, reply)| reply.len());
        acknowledged_below < sequence && SAVED_BYTES_MAX < sizes.sum()
    }

    /// Records that the write was applied at the log index `index`, with this reply.
    pub(crate) fn applied(&mut self, request_id: RequestId, index: u64, reply: &[u8]) {
        if request_id.session == 0 {
            return;
        }
        let session =
            self.sessions.get_mut(&request_id.session).expect("the session was looked up before");
        session.last_used = index;
        session.acknowledge(request_id.acknowledged_below);
        let reply_to_save = saved(reply);
        match session.position_of(request_id.sequence) {
            Ok(at) => session.applied[at].1 = reply_to_save,
            Err(at) => session.applied.insert(at, (request_id.sequence, reply_to_save)),
        }
        if SESSION_WINDOW_MAX < session.applied.len() {
            // Treat the oldest write as acknowledged, so that it does not look new once dropped.
            let oldest = session.applied.front().expect("longer than the window").0;
            session.acknowledge(oldest + 1);
        }
    }

    pub(crate) fn encode(&self, target: &mut Vec<u8>) {
        target.extend_from_slice(&(self.sessions.len() as u32).to_le_bytes());
        for (id, session) in &self.sessions {
            target.extend_from_slice(&id.to_le_bytes());
            target.extend_from_slice(&session.last_used.to_le_bytes());
            target.extend_from_slice(&session.acknowledged_below.to_le_bytes());
            target.extend_from_slice(&(session.applied.len() as u32).to_le_bytes());
            for (sequence, reply) in &session.applied {
                target.extend_from_slice(&sequence.to_le_bytes());
                put_bytes(target, reply);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Sessions> {
        let mut sessions = BTreeMap::new();
        for _ in 0..reader.u32()? {
            let id = reader.u64()?;
            let last_used = reader.u64()?;
            let acknowledged_below = reader.u64()?;
            let mut session = Session { last_used, acknowledged_below, ..Session::default() };
            for _ in 0..reader.u32()? {
                let sequence = reader.u64()?;
                if session.applied.back().is_some_and(|(last, _)| sequence <= *last) {
                    return None; // The binary search needs ascending sequences.
                }
                session.applied.push_back((sequence, saved(reader.sized()?)));
            }
            sessions.insert(id, session);
        }
        Some(Sessions { sessions })
    }
}

#[cfg(test)]
mod tests;
