//! `SET` and `GET` of a string that the node moves in parts.
//!
//! A `GET` runs like any other, and its error tells that the string is large. It then keeps its place among the replies
//! until all earlier ones are being sent, so a pipeline of such commands has at most two values in memory.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::Execution;
use evenkeel_node::command::Invocation;
use evenkeel_node::node::StringClient;

use super::Connection;
use crate::clients::Client;
use crate::commands::{Outcome, tracking};
use crate::service::Service;
use crate::session::Session;
use crate::shared::Shared;

/// The client of a `GET`, and the number of its commands up to that one.
struct Reader<S> {
    shared: Rc<Shared<S>>,
    client: Rc<Client>,
    position: u64,
}

impl<S: Service> Connection<S> {
    /// Returns `None` unless the command sets a string in parts.
    #[cold]
    pub(super) fn start_large_set(
        &self,
        session: &mut Session,
        command: &Invocation<'_>,
    ) -> Option<Outcome> {
        let node = self.shared.service.node()?;
        // A large `RESTORE` passes here too.
        session.order.set_origin(tracking::origin_of(&self.client, session, &self.shared.service));
        Some(match node.start_large_set(session.keyspace, command, &session.order)? {
            Execution::Done(reply) => reply.into(),
            Execution::Pending(reply) => {
                // The later commands of a local keyspace would not wait for its further requests.
                session.is_barrier_pending = true;
                Outcome::Pending { reply, reply_size: 0 }
            }
        })
    }

    /// Begins to read the string of the first reply, if that is its turn.
    #[cold]
    pub(super) fn read_next_string(&self) {
        let Some(node) = self.shared.service.node() else { return };
        let has_begun = self.replies.borrow_mut().begin_unread_string(|record, found| {
            let shared = Rc::clone(&self.shared);
            let reader =
                Reader { shared, client: Rc::clone(&self.client), position: record.position };
            let key = Bytes::copy_from_slice(&record.argument);
            node.read_large_string((record.keyspace, key), found, reader)
        });
        if has_begun {
            self.progress.set(true);
        }
    }
}

impl<S: Service> StringClient for Reader<S> {
    fn size_max(&self) -> usize {
        self.shared.limits().string_size_max()
    }

    fn is_last(&self) -> bool {
        self.client.command_count.get() == self.position
    }

    fn unsent_bytes(&self) -> u64 {
        self.shared.metrics.output_bytes.get()
    }
}
