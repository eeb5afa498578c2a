//! The keys that the clients of all nodes use most.

use super::{Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};
use crate::shared::traffic::{HOT_KEY_COUNT_DEFAULT, HOT_KEY_COUNT_MAX, HotKeyReport};

impl Caller {
    /// Returns the hottest keys that the caller may list. A `count` of 0 selects the default.
    pub(crate) fn hot_keys(
        &self,
        keyspace: Option<String>,
        count: usize,
    ) -> impl Future<Output = Result<HotKeyReport>> + Send {
        self.call(
            Operation { name: "evenkeel|hotkeys", class: Class::Monitor },
            async move |call| {
                call.authorize(Access::Cluster(Permission::Monitor))?;
                let count = match count {
                    0 => HOT_KEY_COUNT_DEFAULT,
                    1..=HOT_KEY_COUNT_MAX => count,
                    _ => {
                        let message = format!("`limit` must be at most {HOT_KEY_COUNT_MAX}");
                        return Err(Code::InvalidArgument.error(message));
                    }
                };
                let keyspace = keyspace.map(|name| call.keyspace(&name)).transpose()?;
                let may_see = |keyspace, key: &[u8]| {
                    call.allows(Access::Key(Permission::Scan, keyspace, key))
                };
                Ok(call.shared().hot_keys(keyspace, count, may_see).await)
            },
        )
    }
}
