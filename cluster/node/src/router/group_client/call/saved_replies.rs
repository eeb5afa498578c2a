//! Frees the long replies that a group has saved for this node's retries. A later write does that, so
//! a session that has become idle sends one that changes nothing.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::GroupCall;
use crate::command::transaction::Transaction;
use crate::router::group_client::GroupClient;
use crate::task::{Request, Task};

/// How long a session waits for a client's next write.
const IDLE_TIME: Duration = Duration::from_millis(200);

impl GroupCall {
    /// Must be called with the size of the reply to a write.
    pub(super) fn record_saved_reply(&self, size: usize) {
        let group = self.request.group;
        if self.client.client_sessions.borrow_mut().get_mut(group).record_reply(size) {
            drop(runtime::spawn(acknowledge_when_idle(Rc::clone(&self.client), group)));
        }
    }
}

/// Returns approximately the size of a reply's encoding.
pub(super) fn size_of(reply: &Reply) -> usize {
    match reply {
        Reply::Bulk(bytes) => bytes.len(),
        Reply::Array(replies) | Reply::Set(replies) => replies.iter().map(size_of).sum(),
        Reply::Map(pairs) => pairs.iter().map(|(key, value)| size_of(key) + size_of(value)).sum(),
        _ => 8,
    }
}

async fn acknowledge_when_idle(client: Rc<GroupClient>, group: u32) {
    loop {
        runtime::sleep(IDLE_TIME).await;
        if client.context.is_stopping() || client.placement.is_dropped(group) {
            return;
        }
        let is_idle = {
            let mut sessions = client.client_sessions.borrow_mut();
            let session = sessions.get_mut(group);
            if !session.keeps_much() {
                return session.end_acknowledging();
            }
            session.in_flight() == 0
        };

        if is_idle {
            let nothing = Transaction { statements: Vec::new(), watches: Vec::new() };
            let request = Request::new(group, Task::Transaction(nothing));
            let mut call = GroupCall::new(&client, request, true);
            call.may_be_logged = true; // A retry enters the log even if it changes nothing.
            Box::pin(call.run()).await;
        }
    }
}
