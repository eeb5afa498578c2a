//! The rows and handlers of the data commands, one file for each family.

use evenkeel_wire::table::{FLAG_DENYOOM, FLAG_FAST, FLAG_READONLY, FLAG_WRITE, Spec};

use super::properties::MULTI_MASTER;
use super::registry::{Action, DataCommand, Handler};

pub(super) mod all_keys;
pub(super) mod arguments;
mod bits;
pub(super) mod collections;
mod dump;
mod field_options;
mod field_ttls;
pub(super) mod fold;
mod geo;
mod hashes;
mod hyperloglog;
mod keys;
mod lcs;
pub(crate) mod leases;
mod lists;
pub(crate) mod number;
pub(crate) mod payload;
pub mod restore;
mod sampling;
mod set_algebra;
mod sets;
pub(super) mod sort;
mod sorted_sets;
pub(super) mod streams;
pub(crate) mod string_pages;
mod strings;
pub(crate) mod transfer;

pub(super) const FAMILIES: &[&[DataCommand]] = &[
    strings::COMMANDS,
    keys::COMMANDS,
    all_keys::COMMANDS,
    bits::COMMANDS,
    hashes::COMMANDS,
    field_options::COMMANDS,
    field_ttls::COMMANDS,
    lcs::COMMANDS,
    leases::COMMANDS,
    lists::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    streams::COMMANDS,
    geo::COMMANDS,
    hyperloglog::COMMANDS,
    dump::COMMANDS,
    sort::COMMANDS,
    restore::COMMANDS,
];

const READS: u16 = FLAG_READONLY;
const ADDS: u16 = FLAG_WRITE | FLAG_DENYOOM;
/// A write that Redis allows when its memory is full.
const REMOVES: u16 = FLAG_WRITE;
const FAST: u16 = FLAG_FAST;

/// Describes a command whose first argument is its key. `docs` has the version of Redis that
/// introduced it, and its summary.
const fn spec(group: &'static str, name: &'static str, arity: i8, flags: u16, docs: Docs) -> Spec {
    Spec::new(name, arity, flags, docs.1).in_group(group, docs.0).with_keys(1, 1)
}

type Docs = (&'static str, &'static str);

/// The row of a command on strings or keys. Every read among them works without consensus.
const fn basic_row(spec: Spec, handler: Handler) -> DataCommand {
    let row = DataCommand::new(spec, Action::OnKeys(handler));
    row.with(if spec.has(FLAG_READONLY) { MULTI_MASTER } else { 0 })
}
