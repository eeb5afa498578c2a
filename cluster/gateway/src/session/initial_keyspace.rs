//! The keyspace of a connection: the initial one, a database that follows from that on `listen.redis`, or the one that
//! the client has selected.
//!
//! **Invariant.** It is identified by its name. While no keyspace has that name, the commands that
//! need it are refused, so they reach neither `default` nor a keyspace that has reused its number.

use std::rc::Rc;

use evenkeel_node::api::redis_port::database_name;
use evenkeel_node::api::{KEYSPACE_DEFAULT, KEYSPACE_NAMES};
use evenkeel_wire::command::{ClusterCommand, Command};
use evenkeel_wire::table::Spec;

use super::Session;
use crate::service::Service;

/// The keyspace that the listener or a user names.
#[derive(Debug, evenkeel_derive::Tables)]
pub(crate) struct InitialKeyspace {
    pub(crate) name: String,
    /// The user whose setting this is, or `None` for the listener's.
    pub(crate) user: Option<String>,
    /// If not 0, `name` is the keyspace of this database and not the one that the setting names.
    pub(crate) database: u8,
}

impl Default for InitialKeyspace {
    fn default() -> InitialKeyspace {
        let name = KEYSPACE_NAMES[usize::from(KEYSPACE_DEFAULT)].to_owned();
        InitialKeyspace { name, user: None, database: 0 }
    }
}

/// How a connection's keyspace is chosen.
#[derive(Debug, Clone, Default)]
pub(crate) enum KeyspaceChoice {
    /// No setting names one, so it is `default`.
    #[default]
    Unset,
    /// By a setting. `exists` is the result of the last lookup.
    Initial { keyspace: Rc<InitialKeyspace>, exists: bool },
    /// By `SELECT`, with the keyspace's name or with the number that it then had.
    Selected { name: String, exists: bool },
}

impl Session {
    /// Applies `SELECT`.
    pub(crate) fn select(&mut self, number: u8, name: String) {
        self.keyspace = number;
        self.keyspace_choice = KeyspaceChoice::Selected { name, exists: true };
    }

    /// Applies `SELECT` on `listen.redis`. The connection leaves its database even if the new one is
    /// missing, because some clients ignore an error and would then flush the wrong one.
    pub(crate) fn select_database(
        &mut self,
        first: &InitialKeyspace,
        database: u8,
        service: &impl Service,
    ) {
        let name = database_name(&first.name, database);
        let user = first.user.clone();
        let keyspace = Rc::new(InitialKeyspace { name, user, database });
        self.keyspace_choice = KeyspaceChoice::Initial { keyspace, exists: false };
        self.resolve_keyspace(service);
    }

    /// Returns the database on `listen.redis`, or `None` if a keyspace was selected by its name.
    pub(crate) fn database(&self) -> Option<u8> {
        match &self.keyspace_choice {
            KeyspaceChoice::Unset => Some(0),
            KeyspaceChoice::Initial { keyspace, .. } => Some(keyspace.database),
            KeyspaceChoice::Selected { .. } => None,
        }
    }

    /// Moves to `initial`, or else to `default`, unless the client has selected a keyspace.
    pub(crate) fn start_in(
        &mut self,
        initial: Option<Rc<InitialKeyspace>>,
        service: &impl Service,
    ) {
        if matches!(self.keyspace_choice, KeyspaceChoice::Selected { .. }) {
            return;
        }
        self.keyspace = KEYSPACE_DEFAULT;
        self.keyspace_choice = match initial {
            Some(keyspace) => KeyspaceChoice::Initial { keyspace, exists: false },
            None => KeyspaceChoice::Unset,
        };
        self.resolve_keyspace(service);
    }

    /// Looks up the keyspace. The result is valid until the connection's task yields.
    #[inline]
    pub(crate) fn resolve_keyspace(&mut self, service: &impl Service) {
        let (name, exists) = match &mut self.keyspace_choice {
            KeyspaceChoice::Unset => return,
            KeyspaceChoice::Initial { keyspace, exists } => (&keyspace.name, exists),
            KeyspaceChoice::Selected { name, exists } => (&*name, exists),
        };
        let number = service.keyspace_number(name);
        (self.keyspace, *exists) = (number.unwrap_or(KEYSPACE_DEFAULT), number.is_some());
    }

    /// Returns how the keyspace was chosen, if it does not exist.
    #[inline]
    pub(crate) fn missing_keyspace(&self) -> Option<&KeyspaceChoice> {
        match &self.keyspace_choice {
            KeyspaceChoice::Initial { exists: false, .. }
            | KeyspaceChoice::Selected { exists: false, .. } => Some(&self.keyspace_choice),
            _ => None,
        }
    }

    /// Returns the keyspace's number for `CLIENT LIST`, or `None` if the keyspace is missing.
    #[inline]
    pub(crate) fn listed_keyspace(&self) -> Option<u8> {
        self.missing_keyspace().is_none().then_some(self.keyspace)
    }
}

impl KeyspaceChoice {
    /// Returns the error for a command that needs this keyspace while it is missing.
    ///
    /// The topology commands still work, because cluster clients hide the text of their errors.
    #[cold]
    pub(crate) fn refusal(
        &self,
        is_data: bool,
        command: Option<&Command<'_>>,
        spec: &Spec,
    ) -> Option<String> {
        let needs_keyspace = match command {
            Some(
                Command::Watch { .. }
                | Command::Exec
                | Command::Wait { .. }
                | Command::Cluster(
                    ClusterCommand::CountKeysInSlot { .. } | ClusterCommand::GetKeysInSlot { .. },
                ),
            ) => true,
            _ => is_data || spec.has_keys(),
        };

        match self {
            KeyspaceChoice::Initial { keyspace, .. } if needs_keyspace => {
                Some(keyspace.missing_error())
            }
            KeyspaceChoice::Selected { name, .. } if needs_keyspace => Some(format!(
                "ERR DB index is out of range: the selected keyspace `{name}` has been dropped"
            )),
            _ => None,
        }
    }
}

impl InitialKeyspace {
    fn missing_error(&self) -> String {
        if let InitialKeyspace { name, database: database @ 1.., .. } = self {
            let first = name.rsplit_once('-').unwrap_or_default().0;
            return format!(
                "ERR database {database} needs the keyspace `{name}`, which does not exist yet: \
                 run `evenkeel keyspace create-databases {first}`"
            );
        }

        let setting = match &self.user {
            Some(user) => format!("evenkeel auth user set {user} --keyspace"),
            None => "listen.resp_keyspace".to_owned(),
        };
        format!(
            "ERR the initial keyspace `{}` (from `{setting}`) does not exist: create it, \
             change that setting, or SELECT another keyspace",
            self.name
        )
    }
}
