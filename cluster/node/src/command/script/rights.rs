//! What a script's caller may do. It travels with the script, because only the client's node knows
//! the caller.

use crate::command::Invocation;

/// An error shows this many bytes of a key.
const SHOWN_SIZE_MAX: usize = 64;

/// For each permission, the prefixes of the names on which the caller has it. The default allows
/// nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Rights {
    /// The keys that may be read.
    #[prost(string, repeated, tag = "1")]
    pub read: Vec<String>,
    /// The keys that may be written.
    #[prost(string, repeated, tag = "2")]
    pub write: Vec<String>,
    /// The keys that may be deleted.
    #[prost(string, repeated, tag = "3")]
    pub delete: Vec<String>,
    /// The commands that are disabled, such as `del` or `object|freq`.
    #[prost(string, repeated, tag = "4")]
    pub disabled: Vec<String>,
    /// The channels to which messages may be published.
    #[prost(string, repeated, tag = "5")]
    pub publish: Vec<String>,
    /// The channels that `PUBSUB` shows.
    #[prost(string, repeated, tag = "6")]
    pub channels: Vec<String>,
    /// The keys that `KEYS` and `SCAN` show.
    #[prost(string, repeated, tag = "7")]
    pub scan: Vec<String>,
}

impl Rights {
    /// Returns the reason if a command is disabled.
    pub(super) fn check_name(&self, words: &[bytes::Bytes]) -> Result<(), String> {
        let covers = |name: &&String| {
            name.split('|').zip(words).all(|(it, word)| word.eq_ignore_ascii_case(it.as_bytes()))
        };
        self.disabled.iter().find(covers).map_or(Ok(()), |name| {
            let name = name.to_uppercase().replace('|', " ");
            Err(format!("`{name}` is disabled on this node (`firewall.disabled_commands`)"))
        })
    }

    /// Returns the reason if the caller lacks a permission on a key.
    pub(super) fn check_keys(&self, command: &Invocation<'_>) -> Result<(), String> {
        if self.scan.is_empty() && command.over_all_keys().is_some() && !command.is_write() {
            return Err("the user lacks the `scan` permission".into());
        }
        command.key_permissions().try_for_each(|(key, needed)| {
            let all = [
                needed.read.then_some(("read", &self.read)),
                needed.write.then_some(("write", &self.write)),
                needed.delete.then_some(("delete", &self.delete)),
            ];
            all.into_iter().flatten().try_for_each(|(name, prefixes)| check(name, prefixes, key))
        })
    }
}

pub(super) fn check(permission: &str, prefixes: &[String], name: &[u8]) -> Result<(), String> {
    if prefixes.iter().any(|prefix| name.starts_with(prefix.as_bytes())) {
        return Ok(());
    }
    Err(format!("the user lacks the `{permission}` permission on `{}`", shown(name)))
}

pub(super) fn shown(name: &[u8]) -> impl std::fmt::Display {
    name[..name.len().min(SHOWN_SIZE_MAX)].escape_ascii()
}
