//! The recent events and the log level.
//!
//! The logger has files and threads, so it belongs to the process that runs the gateway.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::Serialize;
use utoipa::ToSchema;

use super::{Caller, Code, Operation, Result};
use crate::gateway::Gateway;
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::telemetry::requests::Class;

/// The logger of the process, as the gateway sees it. No method may block.
pub trait LogControl {
    /// Returns the current level, in the syntax of `log.level`.
    fn level(&self) -> String;

    /// Changes the level.
    ///
    /// # Errors
    /// A message for the client, if `level` is not valid. The level is then unchanged.
    fn set_level(&self, level: &str) -> std::result::Result<(), String>;

    /// Returns the recent cluster events, newest first.
    fn events(&self) -> Vec<Event>;

    /// Returns the name of each sink, and the number of lines that it has dropped since the start.
    fn dropped_lines(&self) -> Vec<(&'static str, u64)>;
}

/// A recent change in the node or the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Event {
    /// Counts up from 1 since the node started.
    pub id: u64,
    /// When the event happened, in Unix milliseconds.
    pub time_ms: u64,
    /// `info`, `warn` or `error`.
    pub level: String,
    /// The module that reported the event.
    pub target: String,
    /// What happened.
    pub message: String,
    /// The details. `count` is the number of similar events that this one stands for.
    pub fields: BTreeMap<String, String>,
}

/// The gateway's handle to the logger, if the process has given it one.
#[derive(Default)]
pub(crate) struct Logs(RefCell<Option<Rc<dyn LogControl>>>);

impl<S: Service> Gateway<S> {
    /// Sets the logger behind `/v1/log-level`, `/v1/events` and the metric of dropped lines.
    pub fn set_log_control(&self, control: Rc<dyn LogControl>) {
        self.shared.logs.0.replace(Some(control));
    }
}

impl Logs {
    /// See `LogControl::dropped_lines`.
    pub(crate) fn dropped_lines(&self) -> Vec<(&'static str, u64)> {
        self.control().map(|control| control.dropped_lines()).unwrap_or_default()
    }

    fn control(&self) -> Result<Rc<dyn LogControl>> {
        let control = self.0.borrow().clone();
        control.ok_or_else(|| Code::FailedPrecondition.error("this process has no logger"))
    }
}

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
