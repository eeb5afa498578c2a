//! The `auth` section.

use serde::{Deserialize, Serialize};

use super::{Config, ConfigError};

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Auth {
    pub enabled: bool,
}

pub(super) fn check(_config: &Config) -> Result<(), ConfigError> {
    Ok(())
}
