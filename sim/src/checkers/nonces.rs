//! **The claim.** No key encrypts twice with one nonce: on no node, in no life, for no log and no cache.
//!
//! Clients would never notice. Whoever has both texts can read them, and forge others (NIST SP 800-38D, 8).

use std::cell::RefCell;
use std::collections::BTreeSet;

use evenkeel_engine::keys::WITNESS;

use crate::simulation::world;

thread_local! {
    static USED: RefCell<BTreeSet<u128>> = const { RefCell::new(BTreeSet::new()) };
}

/// From now on every encryption is held against all before it.
pub(crate) fn watch() {
    WITNESS.get_or_init(|| witness);
}

fn witness(pair: u128) {
    if !USED.with_borrow_mut(|used| used.insert(pair)) {
        let claim = "a key encrypts with a nonce that it has used before".to_owned();
        world().fail("nonce-used-once", claim, Vec::new());
    }
}
