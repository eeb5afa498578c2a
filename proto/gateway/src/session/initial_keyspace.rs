//! The keyspace that a connection uses until it sends `SELECT`.
//!
//! **Invariant.** It is identified by its name. While no keyspace has that name, the commands that
//! need it are refused, so they reach neither `default` nor a keyspace that has reused its number.

use std::rc::Rc;

use evenkeel_node::api::KEYSPACE_DEFAULT;
use evenkeel_wire::command::{ClusterCommand, Command};
use evenkeel_wire::table::Spec;

use super::Session;
use crate::commands::is_data;
use crate::service::Service;

/// The keyspace that the listener or a user names.
#[derive(Debug)]
pub(crate) struct InitialKeyspace {
    pub(crate) name: String,
    /// The user whose setting this is, or `None` for the listener's.
    pub(crate) user: Option<String>,
}

/// How a connection's keyspace is chosen.
#[derive(Debug, Default)]
pub(crate) enum KeyspaceChoice {
    /// No setting names one, so it is `default`.
    #[default]
    Unset,
    /// By a setting. `exists` is the result of the last lookup.
    Initial { keyspace: Rc<InitialKeyspace>, exists: bool },
    /// By `SELECT`.
    Selected,
}

impl Session {
    /// Applies `SELECT`.
    pub(crate) fn select(&mut self, number: u8) {
        (self.keyspace, self.keyspace_choice) = (number, KeyspaceChoice::Selected);
    }

    /// Moves to `initial`, or else to `default`, unless the client has selected a keyspace.
    pub(crate) fn start_in(
        &mut self,
        initial: Option<Rc<InitialKeyspace>>,
        service: &impl Service,
    ) {
        if matches!(self.keyspace_choice, KeyspaceChoice::Selected) {
            return;
        }
        self.keyspace = KEYSPACE_DEFAULT;
        self.keyspace_choice = match initial {
            Some(keyspace) => KeyspaceChoice::Initial { keyspace, exists: false },
            None => KeyspaceChoice::Unset,
        };
        self.resolve_keyspace(service);
    }

    /// Looks up the initial keyspace. The result is valid until the connection's task yields.
    #[inline]
    pub(crate) fn resolve_keyspace(&mut self, service: &impl Service) {
        if let KeyspaceChoice::Initial { keyspace, exists } = &mut self.keyspace_choice {
            let number = service.keyspace_number(&keyspace.name);
            (self.keyspace, *exists) = (number.unwrap_or(KEYSPACE_DEFAULT), number.is_some());
        }
    }

    /// Returns the initial keyspace if the connection uses it and it does not exist.
    #[inline]
    pub(crate) fn missing_keyspace(&self) -> Option<&InitialKeyspace> {
        match &self.keyspace_choice {
            KeyspaceChoice::Initial { keyspace, exists: false } => Some(keyspace),
            _ => None,
        }
    }

    /// Returns the keyspace's number for `CLIENT LIST`, or `None` if the keyspace is missing.
    #[inline]
    pub(crate) fn listed_keyspace(&self) -> Option<u8> {
        self.missing_keyspace().is_none().then_some(self.keyspace)
    }
}

impl InitialKeyspace {
    /// Returns the error for a command that needs this keyspace while it is missing. `command` is
    /// `None` if the parser rejected the arguments.
    ///
    /// The topology commands still work, because cluster clients hide the text of their errors.
    #[cold]
    pub(crate) fn refusal(&self, command: Option<&Command<'_>>, spec: &Spec) -> Option<String> {
        let needs_keyspace = match command {
            Some(
                Command::Watch { .. }
                | Command::Exec
                | Command::Wait { .. }
                | Command::Cluster(
                    ClusterCommand::CountKeysInSlot { .. } | ClusterCommand::GetKeysInSlot { .. },
                ),
            ) => true,
            Some(command) => is_data(command),
            None => spec.has_keys(),
        };
        needs_keyspace.then(|| {
            let setting = match &self.user {
                Some(user) => format!("evenkeel auth user set {user} --keyspace"),
                None => "listen.resp_keyspace".to_owned(),
            };
            format!(
                "ERR the initial keyspace `{}` (from `{setting}`) does not exist: create it, \
                 change that setting, or SELECT another keyspace",
                self.name
            )
        })
    }
}
