//! The gateway's handle to the logger of the process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::Serialize;
use utoipa::ToSchema;

use crate::error::{Code, Result};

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
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Logs(RefCell<Option<Rc<dyn LogControl>>>);

impl Logs {
    /// See `LogControl::dropped_lines`.
    pub(crate) fn dropped_lines(&self) -> Vec<(&'static str, u64)> {
        self.control().map(|control| control.dropped_lines()).unwrap_or_default()
    }

    pub(crate) fn set(&self, control: Rc<dyn LogControl>) {
        self.0.replace(Some(control));
    }

    pub(crate) fn control(&self) -> Result<Rc<dyn LogControl>> {
        let control = self.0.borrow().clone();
        control.ok_or_else(|| Code::FailedPrecondition.error("this process has no logger"))
    }
}
