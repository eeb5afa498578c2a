//! The recent events and the log level.
//!
//! The logger has files and threads, so it belongs to the process that runs the gateway.

use super::{Caller, Code, Operation, Result};
use crate::logs::Event;
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

impl Caller {
    /// Returns this node's recent cluster events, newest first.
    pub(crate) fn events(&self) -> impl Future<Output = Result<Vec<Event>>> + Send {
        self.call(Operation { name: "events", class: Class::Monitor }, async move |call| {
            call.authorize(Access::Cluster(Permission::Monitor))?;
            Ok(call.shared().logs.control().map(|control| control.events()).unwrap_or_default())
        })
    }

    /// Returns this node's log level.
    pub(crate) fn log_level(&self) -> impl Future<Output = Result<String>> + Send {
        self.call(Operation { name: "config|get", class: Class::Monitor }, async move |call| {
            call.authorize(Access::Cluster(Permission::Monitor))?;
            Ok(call.shared().logs.control()?.level())
        })
    }

    /// Changes this node's log level, and returns the new one.
    pub(crate) fn set_log_level(
        &self,
        level: String,
    ) -> impl Future<Output = Result<String>> + Send {
        self.call(Operation { name: "config|set", class: Class::Admin }, async move |call| {
            call.authorize_admin(None, &["log.level", &level])?;
            let control = call.shared().logs.control()?;
            control.set_level(&level).map_err(|reason| Code::InvalidArgument.error(reason))?;
            Ok(control.level())
        })
    }
}
