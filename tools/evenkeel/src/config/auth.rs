//! The `auth` section.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Config, ConfigError, ensure, value};

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Auth {
    pub enabled: bool,
    #[serde(deserialize_with = "value::optional_path")]
    pub admin_key_file: Option<PathBuf>,
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let auth = &config.auth;
    ensure(!auth.enabled || auth.admin_key_file.is_some(), || {
        "`auth.enabled` is true, but nobody could log in: create a key with `evenkeel auth key \
         new-admin FILE` and set `auth.admin_key_file`"
            .to_owned()
    })
}
