//! Lost flushes: the drive acknowledges flushes without performing them, as a volatile cache with
//! faulty firmware does.
//!
//! **Invariant.** Data acknowledged as flushed is lost only through `lose_ignored_flushes`.
//! Anything else that ends the fault (a power loss, an I/O error, a node restart) writes the cache
//! out first. The injector therefore decides when the cluster can tolerate the loss.

use super::image::Tearing;
use super::{Drive, State};
use crate::reports::coverage::Kind;

impl Drive {
    /// Starts ignoring flushes and returns true if the fault began now. Does nothing while the node
    /// is starting, because it could then use the same incarnation twice.
    pub(crate) fn start_ignoring_flushes(&self) -> bool {
        let mut state = self.0.borrow_mut();
        let begins = state.is_serving && !state.ignores_flushes;
        state.ignores_flushes |= begins;
        begins
    }

    /// Returns true while flushes are ignored.
    pub(crate) fn ignores_flushes(&self) -> bool {
        self.0.borrow().ignores_flushes
    }

    /// Ends the fault without data loss: the cache is written out and flushes work again.
    pub(crate) fn resume_flushes(&self) {
        self.0.borrow_mut().resume_flushes();
    }

    /// Ends the fault with a power loss, before the cache is written out. Returns true if data was
    /// lost.
    pub(crate) fn lose_ignored_flushes(&self, tearing: Tearing) -> bool {
        self.0.borrow_mut().ignores_flushes = false;
        let stats = self.power_cut(tearing);
        let loses = 0 < stats.lost + stats.torn;
        if loses {
            self.0.borrow_mut().record_effect(Kind::LostFlush);
        }
        loses
    }
}

impl State {
    pub(super) fn resume_flushes(&mut self) {
        if std::mem::take(&mut self.ignores_flushes) {
            self.image.persist_all();
        }
    }
}
