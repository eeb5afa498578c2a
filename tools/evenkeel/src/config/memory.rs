//! Divides `node.memory_max` among the clients' buffers, a reserve and the keyspaces.

use evenkeel_node::api::keyspace_limits::{MEMORY_AUTO, MEMORY_BYTES_DEFAULT};

use super::{Config, ConfigError, ensure};
use crate::input::ByteSize;

/// The value `auto` of a memory setting.
pub(crate) const AUTO: ByteSize = ByteSize(MEMORY_AUTO);

pub(super) const LIMIT_BYTES_MIN: u64 = 128 << 20;
/// The clients' buffers get one part in this many of the limit, within these bounds.
const CLIENT_PARTS: u64 = 10;
const CLIENT_BYTES_MIN: u64 = 64 << 20;
const CLIENT_BYTES_MAX: u64 = 256 << 20;
/// The reserve for all else outside the stores has this size plus an eighth of the limit, and at most a quarter.
const RESERVE_BASE_BYTES: u64 = 96 << 20;

/// Returns a memory setting as it is written.
pub(crate) fn text(size: ByteSize) -> String {
    if size == AUTO { "auto".to_owned() } else { size.to_string() }
}

impl Config {
    /// Returns the memory of all keyspaces together, in whole MiB, if the node has a limit.
    pub(crate) fn memory_pool_bytes(&self) -> Option<u64> {
        let ByteSize(limit) = self.node.memory_max?;
        let reserve = (RESERVE_BASE_BYTES + limit / 8).min(limit / 4);
        Some((limit - reserve - self.limits.client_memory_max.0) >> 20 << 20)
    }

    /// Replaces each `auto` that stands for a size, and checks the limit.
    pub(super) fn complete_memory(&mut self) -> Result<(), ConfigError> {
        let clients = &mut self.limits.client_memory_max;
        if *clients == AUTO {
            let share = self.node.memory_max.map_or(u64::MAX, |limit| limit.0 / CLIENT_PARTS);
            *clients = ByteSize(share.clamp(CLIENT_BYTES_MIN, CLIENT_BYTES_MAX));
        }
        let Some(limit) = self.node.memory_max else {
            for budget in
                [&mut self.keyspaces.default.memory_max, &mut self.keyspaces.cache.memory_max]
            {
                if *budget == AUTO {
                    *budget = ByteSize(MEMORY_BYTES_DEFAULT);
                }
            }
            return Ok(());
        };
        ensure(LIMIT_BYTES_MIN <= limit.0, || {
            format!("`node.memory_max` is {limit}, must be at least {}", ByteSize(LIMIT_BYTES_MIN))
        })?;
        ensure(clients.0 <= limit.0 / 2, || {
            format!(
                "`limits.client_memory_max` is {clients}, must be at most half of `node.memory_max` ({limit})"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Config, String> {
        Config::load(Some(("node.yaml", text)), &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn only_a_limit_replaces_the_default_budgets() {
        let plain = load("{}").unwrap();
        assert_eq!(plain.memory_pool_bytes(), None);
        assert_eq!(
            [plain.keyspaces.cache.memory_max, plain.limits.client_memory_max],
            [ByteSize(256 << 20); 2]
        );
        for (limit, pool_mib) in [("128MiB", 32), ("1 GiB", 697), ("16gb", 13_984)] {
            let config = load(&format!("node: {{ memory_max: {limit} }}")).unwrap();
            assert_eq!(
                (config.memory_pool_bytes(), config.keyspaces.default.memory_max),
                (Some(pool_mib << 20), AUTO)
            );
        }
    }

    #[test]
    fn a_limit_without_room_for_keys_is_refused() {
        assert!(load("node: { memory_max: 100MiB }").unwrap_err().contains("at least 128 MiB"));
        let text = "{ node: { memory_max: 1GiB }, limits: { client_memory_max: 600MiB } }";
        assert!(load(text).unwrap_err().contains("at most half"));
    }
}
