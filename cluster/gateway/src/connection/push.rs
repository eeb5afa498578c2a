//! A connection's part in pub/sub and client tracking.
//!
//! **Invariant.** Push messages enter the reply queue only between commands, so an invalidation never
//! precedes the reply that it invalidates.

use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Protocol;
use evenkeel_wire::table::{FLAG_READONLY, Spec};

use super::Connection;
use crate::clients::subscriptions::Mode;
use crate::commands::{pubsub, tracking};
use crate::limits::RETAINED_BUFFER_SIZE;
use crate::replies::encode;
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::session::{Queued, Session};

/// Messages stay in the inbox, where their receivers share them, while this many bytes are unsent.
const UNSENT_SIZE_MAX: usize = 64 * 1024;

impl<S: Service> Connection<S> {
    pub(super) fn write_pushes_that_fit(&self) {
        let limits = self.shared.limits();
        self.write_pushes(|size| {
            let unsent = self.count_output();
            unsent + size <= RETAINED_BUFFER_SIZE
                || unsent < UNSENT_SIZE_MAX && self.has_reply_memory(size, &limits)
        });
    }

    /// Moves messages from the inbox to the reply queue while `fits` accepts their size.
    pub(super) fn write_pushes(&self, fits: impl Fn(usize) -> bool) {
        let is_resp3 = self.client.protocol_version.get() == 3;
        let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        while let Some(push) = self.client.inbox.take_if(&fits) {
            self.replies
                .borrow_mut()
                .write(|output| encode(&push.reply, protocol, usize::MAX, output));
        }
    }

    /// Tracks the keys that a command is about to read. An error is the reason to refuse it.
    pub(super) fn prepare_for_pushes(
        &self,
        session: &mut Session,
        spec: &Spec,
        arguments: &Arguments<'_>,
    ) -> Result<(), String> {
        if self.client.is_resp2_subscriber() {
            return pubsub::check_while_subscribed(spec.name);
        }

        let Some(options) = self.client.tracking.get() else { return Ok(()) };
        let is_queued = session.transaction.is_some() && !matches!(spec.name, "exec" | "discard");
        if is_queued || spec.name == "multi" || spec.name.starts_with("client|") {
            return Ok(());
        }

        let mut has_choice = std::mem::take(&mut session.has_caching_choice);
        session.tracks_scripts = false;

        let mut track = |spec: &Spec, arguments: &Arguments<'_>| {
            has_choice |= spec.name == "client|caching";
            let is_cached = match options.mode {
                Mode::OptIn => has_choice,
                Mode::OptOut => !has_choice,
                Mode::Reads | Mode::Broadcast => true,
            };
            if is_cached && spec.group == "scripting" {
                session.tracks_scripts = options.mode != Mode::Broadcast;
            } else if is_cached && spec.has(FLAG_READONLY) {
                for key in spec.keys_of(arguments.list(0)).filter(|key| key.len() <= KEY_SIZE_MAX) {
                    tracking::check_keyspace(&self.shared.service, session.keyspace)?;
                    // The keys of an invalid command have not been checked.
                    let read = Access::Key(Permission::Read, session.keyspace, key);
                    if options.mode != Mode::Broadcast && self.shared.allows(&self.client, read) {
                        self.shared.track(&self.client, session.keyspace, key);
                    }
                }
            }
            Ok(())
        };

        let executed = session.transaction.iter().filter(|_| spec.name == "exec");
        for queued in executed.flat_map(|it| &it.commands) {
            let arguments = match queued {
                Queued::Data(command) => Arguments::from_bytes(command.arguments()),
                Queued::Local(command) => command.arguments(),
            };
            track(&self.registry.find(&arguments).spec, &arguments)?;
        }
        track(spec, arguments)
    }
}
