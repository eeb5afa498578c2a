//! Checks that no encryption key is used twice with the same nonce, across all nodes, process runs,
//! logs and disk tiers.
//!
//! Clients would never notice a reuse, but an attacker with both ciphertexts could decrypt them and
//! forge others (NIST SP 800-38D, section 8).

use std::cell::RefCell;
use std::collections::BTreeSet;

use evenkeel_engine::keys::NONCE_OBSERVER;

use crate::simulation::world;

thread_local! {
    static USED: RefCell<BTreeSet<u128>> = const { RefCell::new(BTreeSet::new()) };
}

/// Checks every later encryption against all earlier ones.
pub(crate) fn install() {
    NONCE_OBSERVER.get_or_init(|| record_nonce);
}

fn record_nonce(pair: u128) {
    if !USED.with_borrow_mut(|used| used.insert(pair)) {
        let claim = "an encryption key reused a nonce".to_owned();
        world().fail("nonce-used-once", claim, Vec::new());
    }
}
