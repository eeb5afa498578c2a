//! The size of every table of a node, for the simulator's audit of an idle cluster.
//!
//! A *table* is any collection in a field. `#[derive(evenkeel_derive::Tables)]` lists those of a type,
//! so a new field is audited by default. A type that lacks the derive is listed itself, which fails the
//! audit.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use evenkeel_engine::store::Store;

/// A value that may contain tables.
pub trait Tables {
    /// Adds them to the list. `name` is that of the field which holds this value.
    fn add_to(&self, name: &'static str, list: &mut TableList);
}

/// The number of elements in each table that has any.
#[derive(Debug, Default)]
pub struct TableList {
    sizes: BTreeMap<&'static str, usize>,
    /// The addresses of the shared values that are in the list.
    visited: BTreeSet<usize>,
}

impl TableList {
    /// Returns the sizes by `crate::module::Type.field`, summed over all values of the type.
    pub fn into_sizes(self) -> BTreeMap<&'static str, usize> {
        self.sizes
    }

    /// Counts elements of a table.
    pub fn add(&mut self, name: &'static str, count: usize) {
        if count != 0 {
            *self.sizes.entry(name).or_default() += count;
        }
    }

    /// Returns a shared value the first time that it is met.
    pub fn unless_visited<'a, T: ?Sized>(&mut self, value: &'a Rc<T>) -> Option<&'a T> {
        self.visited.insert(Rc::as_ptr(value).addr()).then_some(value)
    }
}

/// A field of any type. Method resolution selects `WithTables` for it if it can, and otherwise
/// `WithoutTables`.
pub struct Field<'a, T: ?Sized>(pub &'a T);

/// See `Field`.
pub trait WithTables {
    /// Adds the field's tables.
    fn add_field_to(&self, name: &'static str, list: &mut TableList);
}

/// See `Field`.
pub trait WithoutTables {
    /// Adds the field's type, if it is one of ours that owns memory.
    fn add_field_to(&self, name: &'static str, list: &mut TableList);
}

impl<T: Tables + ?Sized> WithTables for Field<'_, T> {
    fn add_field_to(&self, name: &'static str, list: &mut TableList) {
        self.0.add_to(name, list);
    }
}

impl<T: ?Sized> WithoutTables for &Field<'_, T> {
    fn add_field_to(&self, _: &'static str, list: &mut TableList) {
        let name = type_name::<T>();
        let is_ours = name.starts_with("evenkeel_node::") || name.starts_with("evenkeel_gateway::");
        list.add(name, usize::from(is_ours && std::mem::needs_drop::<T>()));
    }
}

impl Tables for Store {
    fn add_to(&self, name: &'static str, list: &mut TableList) {
        list.add(name, self.len());
    }
}

// The derive does not see through a type alias, so these count the elements without visiting them.

impl<K, V> Tables for BTreeMap<K, V> {
    fn add_to(&self, name: &'static str, list: &mut TableList) {
        list.add(name, self.len());
    }
}

impl<T> Tables for VecDeque<T> {
    fn add_to(&self, name: &'static str, list: &mut TableList) {
        list.add(name, self.len());
    }
}

impl<T: Tables> Tables for RefCell<T> {
    fn add_to(&self, name: &'static str, list: &mut TableList) {
        self.borrow().add_to(name, list);
    }
}

impl<T: Tables> Tables for Rc<T> {
    fn add_to(&self, name: &'static str, list: &mut TableList) {
        list.unless_visited(self).into_iter().for_each(|value| value.add_to(name, list));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(evenkeel_derive::Tables)]
    struct Module {
        waiting: RefCell<BTreeMap<u32, Vec<u64>>>,
        shared: [Rc<Stage>; 2],
        unlisted: Option<Unlisted>,
        name: Vec<u8>,
    }

    #[derive(evenkeel_derive::Tables)]
    enum Stage {
        Running { locks: (u8, BTreeSet<u8>) },
    }

    struct Unlisted(#[expect(dead_code, reason = "it owns memory")] Vec<u8>);

    #[test]
    fn nested_and_shared_tables_count_once_and_a_type_without_the_derive_is_named() {
        let stage = Rc::new(Stage::Running { locks: (7, [1, 2].into()) });
        let module = Module {
            waiting: RefCell::new([(1, vec![5, 6]), (2, Vec::new())].into()),
            shared: [Rc::clone(&stage), stage],
            unlisted: Some(Unlisted(Vec::new())),
            name: b"name".to_vec(),
        };
        let mut list = TableList::default();
        module.add_to("", &mut list);
        let short = |(name, size): (&'static str, _)| (name.split("tests::").last().unwrap(), size);
        let sizes = Vec::from_iter(list.into_sizes().into_iter().map(short));
        assert_eq!(sizes, [("Module.waiting", 4), ("Stage::Running.locks", 2), ("Unlisted", 1)]);
    }
}
