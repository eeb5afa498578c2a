//! A drive that reports flushes which it has not done, as one with a volatile cache and a careless firmware does.
//!
//! **Invariant.** What it has called flushed is lost only by `break_word`. Whatever else ends the lie (a power cut, a
//! failure, the node's next start) finds the cache written out: so it is the world that says when a loss can be borne.

use super::image::Tearing;
use super::{Drive, State};
use crate::reports::coverage::Kind;

impl Drive {
    /// From now on flushes do nothing; tells whether that is new. Not to a node that still starts: its incarnation
    /// would be given out twice.
    pub fn begin_to_lie(&self) -> bool {
        let mut state = self.0.borrow_mut();
        let begins = state.serves && !state.lies;
        state.lies |= begins;
        begins
    }

    /// Whether flushes do nothing.
    pub fn lies(&self) -> bool {
        self.0.borrow().lies
    }

    /// All that is in its cache reaches the platter, and flushes work again.
    pub fn own_up(&self) {
        self.0.borrow_mut().own_up();
    }

    /// It loses power with all that in its cache; tells whether anything is lost.
    pub fn break_word(&self, tearing: Tearing) -> bool {
        self.0.borrow_mut().lies = false;
        let cut = self.power_cut(tearing);
        let loses = 0 < cut.lost + cut.torn;
        if loses {
            self.0.borrow_mut().feel(Kind::FlushLies);
        }
        loses
    }
}

impl State {
    pub(super) fn own_up(&mut self) {
        if std::mem::take(&mut self.lies) {
            self.platter.settle_all();
        }
    }
}
