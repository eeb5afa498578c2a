//! The rows and handlers of the data commands, one file for each family.

use super::registry::DataCommand;

pub(super) mod arguments;
mod bits;
pub(super) mod collections;
mod hashes;
mod keys;
mod lists;
mod number;
pub mod restore;
mod sampling;
mod set_algebra;
mod sets;
mod sort;
mod sorted_sets;
pub(super) mod streams;
mod strings;

pub(super) const FAMILIES: &[&[DataCommand]] = &[
    bits::COMMANDS,
    hashes::COMMANDS,
    lists::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    streams::COMMANDS,
    sort::COMMANDS,
    restore::COMMANDS,
];
