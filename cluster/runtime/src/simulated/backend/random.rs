//! Randomness derived from the seed.

use crate::simulated::world::world;

/// Returns the next number from this node's random stream.
pub fn random_u64() -> u64 {
    world().this_node().random.borrow_mut().next_u64()
}
