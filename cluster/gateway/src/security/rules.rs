//! The access rules that the rows of several commands share.

use evenkeel_wire::arguments::Arguments;

use super::{Access, Permission};
use crate::service::Service;

pub(crate) fn public<'a, S>(_: &S, _: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::Public
}

pub(crate) fn any_user<'a, S>(_: &S, _: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::Authenticated
}

pub(crate) fn monitor<'a, S>(_: &S, _: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::Cluster(Permission::Monitor)
}

pub(crate) fn admin<'a, S>(_: &S, _: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::Cluster(Permission::Admin)
}

/// Needs `admin` on the keyspace that an argument names, or on all if there is no such keyspace.
pub(crate) fn keyspace_admin<'a, S: Service, const INDEX: usize>(
    service: &S,
    _: u8,
    arguments: &'a Arguments<'_>,
) -> Access<'a> {
    match named_keyspace(service, arguments.get(INDEX)) {
        Some(number) => Access::Keyspace(Permission::Admin, number),
        None => Access::Cluster(Permission::Admin),
    }
}

pub(crate) fn named_keyspace(service: &impl Service, name: Option<&[u8]>) -> Option<u8> {
    let text = std::str::from_utf8(name?).ok()?;
    // The command itself cuts a long argument, and would then read another number.
    service.keyspace_number(text).or_else(|| text.parse().ok().filter(|_| text.len() <= 3))
}
