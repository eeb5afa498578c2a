//! The registry of all RESP commands. Dispatch, permissions, the firewall, metrics and `COMMAND` use
//! its rows.
//!
//! | Kind of command | Where it is declared |
//! | --- | --- |
//! | A variant of `Command` | The wire crate's command table |
//! | Another data command | `evenkeel_node::command::registry` |
//! | Another command that the gateway answers | `rows` in its family's file under `commands` |

use std::collections::BTreeMap;

use evenkeel_node::command::registry::{self as data, DataCommand, Registered};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, Command, CommandError};
use evenkeel_wire::table::{self, COMMANDS, CommandInfo, FLAG_BLOCKING, Spec, Specs};

use crate::commands::{self, CommandContext, Outcome};
use crate::security::Access;
use crate::service::Service;

/// The name under which unknown commands are counted.
const UNKNOWN: &str = "unknown";
/// More bytes than any word of a name has.
const WORD_SIZE_MAX: usize = 32;

pub(crate) struct Registry<S> {
    /// The rows of the command table by `Name`, then the others. The last one is for unknown commands.
    rows: Vec<Row<S>>,
    by_name: BTreeMap<&'static [u8], usize>,
    specs: Specs,
}

pub(crate) struct Row<S> {
    pub(crate) spec: Spec,
    /// The position of the row under which the command is counted.
    pub(crate) number: usize,
    pub(crate) order: Order,
    standing: Standing,
    handler: Handler<S>,
}

/// How a command is ordered against the others of its pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Order {
    /// It starts at once. The service orders the commands on keys.
    #[default]
    Free,
    /// It starts when all earlier commands have completed.
    AfterEarlier,
    /// Later commands also wait for it.
    Alone,
}

/// How a row appears to clients and operators.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Own,
    /// The metrics count it under the first word of its name.
    Grouped,
    /// It has no effect, and exists for compatibility. `COMMAND` omits it, and the metrics, the firewall
    /// and the audit log know it by the first word of its name.
    Stub,
}

enum Handler<S> {
    Table(&'static CommandInfo),
    /// The parser looks the name up itself, and words the error if it is unknown.
    Parser,
    Data(&'static DataCommand),
    Local(Local<S>),
}

/// A command that the gateway answers from its raw arguments.
pub(crate) struct Local<S> {
    pub(crate) access: AccessRule<S>,
    pub(crate) run: Run<S>,
    /// The bytes that count against the pipeline limits until the reply is ready.
    pub(crate) reply_size: usize,
}

/// Returns the access that a command needs, given the selected keyspace.
pub(crate) type AccessRule<S> = for<'a> fn(&S, u8, &'a Arguments<'_>) -> Access<'a>;
pub(crate) type Run<S> = fn(&mut CommandContext<'_, S>) -> Outcome;

/// A request that its row has checked.
pub(crate) enum Parsed<'a, S> {
    Table(Command<'a>),
    Data(Registered<'a>),
    Local(&'a Local<S>),
    Invalid(CommandError),
}

impl<S: Service> Registry<S> {
    /// Only a node executes the data commands outside the command table.
    pub(crate) fn new(has_node: bool) -> Registry<S> {
        let mut infos: Vec<&CommandInfo> = COMMANDS
            .iter()
            .flat_map(|info| std::iter::once(info).chain(info.subcommands))
            .collect();
        infos.sort_by_key(|info| info.id as usize);
        let from_table = |info: &'static CommandInfo| match info.subcommands {
            [] => Row::with_handler(info.into(), Handler::Table(info)),
            _ => Row::with_handler(info.into(), Handler::Parser),
        };
        let from_node = |it: &'static DataCommand| Row::with_handler(*it.spec(), Handler::Data(it));
        let mut registry =
            Registry { rows: Vec::new(), by_name: BTreeMap::new(), specs: Specs::default() };
        let all = infos
            .into_iter()
            .map(from_table)
            .chain(data::all().filter(|_| has_node).map(from_node));
        all.chain(commands::rows()).for_each(|row| registry.insert(row));
        let unknown = registry.rows.len();
        registry
            .rows
            .push(Row::with_handler(Spec::new(UNKNOWN, -1, 0, ""), Handler::Parser).stub());
        for (position, row) in registry.rows.iter_mut().enumerate() {
            let first_word = row.spec.name.split('|').next().unwrap_or_default();
            let group = registry.by_name.get(first_word.as_bytes()).map_or(unknown, |it| *it);
            row.number = if row.standing == Standing::Own { position } else { group };
        }
        registry
    }

    /// Adds a row, or replaces the one from the command table.
    fn insert(&mut self, row: Row<S>) {
        if !row.is_stub() && row.spec.name.split('|').count() <= 2 {
            self.specs.insert(row.spec);
        }
        let position = *self.by_name.entry(row.spec.name.as_bytes()).or_insert(self.rows.len());
        match self.rows.get_mut(position) {
            Some(replaced) => *replaced = row,
            None => self.rows.push(row),
        }
    }

    /// Returns the row with the longest name that the arguments start with.
    #[inline]
    pub(crate) fn find(&self, arguments: &Arguments<'_>) -> &Row<S> {
        match arguments.get(0).and_then(table::lookup) {
            Some(info) if info.subcommands.is_empty() => &self.rows[info.id as usize],
            _ => &self.rows[self.search(arguments)],
        }
    }

    fn search(&self, arguments: &Arguments<'_>) -> usize {
        let (mut name, mut found) = (Vec::with_capacity(2 * WORD_SIZE_MAX), self.rows.len() - 1);
        let is_word = |word: &&[u8]| word.len() <= WORD_SIZE_MAX && !word.contains(&b'|');
        for word in arguments.iter().take(3).take_while(is_word) {
            name.extend(word.iter().map(u8::to_ascii_lowercase));
            found = self.by_name.get(&name[..]).map_or(found, |it| *it);
            if self.rows[found].spec.has_keys() {
                break;
            }
            name.push(b'|');
        }
        found
    }

    /// Returns the name by which the firewall and the audit log know a command.
    pub(crate) fn name_of(&self, row: &Row<S>) -> &'static str {
        if row.is_stub() { self.rows[row.number].spec.name } else { row.spec.name }
    }

    pub(crate) fn rows(&self) -> &[Row<S>] {
        &self.rows
    }

    /// Returns what `COMMAND`, `ACL CAT` and `HELP` list.
    pub(crate) fn specs(&self) -> &Specs {
        &self.specs
    }
}

impl<S> Row<S> {
    pub(crate) fn new(spec: Spec, access: AccessRule<S>, run: Run<S>) -> Row<S> {
        Row::local(spec, Local { access, run, reply_size: 0 })
    }

    pub(crate) fn local(spec: Spec, local: Local<S>) -> Row<S> {
        Row::with_handler(spec, Handler::Local(local))
    }

    fn with_handler(spec: Spec, handler: Handler<S>) -> Row<S> {
        // `WAIT` counts the replicas that have the earlier writes, so those must have completed.
        let order = if spec.has(FLAG_BLOCKING) { Order::AfterEarlier } else { Order::Free };
        Row { spec, number: 0, order, standing: Standing::Own, handler }
    }

    pub(crate) fn ordered(self, order: Order) -> Row<S> {
        Row { order, ..self }
    }

    pub(crate) fn grouped(self) -> Row<S> {
        Row { standing: Standing::Grouped, ..self }
    }

    pub(crate) fn stub(self) -> Row<S> {
        Row { standing: Standing::Stub, ..self }
    }

    pub(crate) fn is_stub(&self) -> bool {
        self.standing == Standing::Stub
    }

    #[inline]
    pub(crate) fn parse<'a>(&'a self, arguments: &'a Arguments<'_>) -> Parsed<'a, S> {
        match &self.handler {
            Handler::Table(info) => {
                command::parse_as(info, arguments).map_or_else(Parsed::Invalid, Parsed::Table)
            }
            Handler::Parser => {
                command::parse(arguments).map_or_else(Parsed::Invalid, Parsed::Table)
            }
            Handler::Data(row) => row.bind(arguments).map_or_else(Parsed::Invalid, Parsed::Data),
            Handler::Local(local) if self.spec.takes(arguments.count()) => Parsed::Local(local),
            Handler::Local(_) => {
                Parsed::Invalid(CommandError::ArgumentCount { name: self.spec.name.into() })
            }
        }
    }
}

impl<'a, S: Service> Parsed<'a, S> {
    pub(crate) fn as_table(&self) -> Option<&Command<'a>> {
        if let Parsed::Table(command) = self { Some(command) } else { None }
    }

    /// Returns true for a command that the service executes.
    pub(crate) fn is_data(&self) -> bool {
        matches!(self, Parsed::Data(_)) || self.as_table().is_some_and(commands::is_data)
    }

    /// Estimates the size of the reply, in bytes.
    pub(crate) fn reply_size(&self, service: &std::rc::Rc<S>, keyspace: u8) -> usize {
        match self {
            Parsed::Table(command) if self.is_data() => service.reply_size(keyspace, command),
            Parsed::Data(command) => {
                service.node().map_or(0, |node| node.registered_reply_size(keyspace, *command))
            }
            Parsed::Local(local) => local.reply_size,
            Parsed::Table(_) | Parsed::Invalid(_) => 0,
        }
    }
}

/// Returns the description that the wire crate publishes for a command.
pub(crate) fn published(name: &str) -> Spec {
    *Specs::default().get(name.as_bytes()).expect("the command table describes the command")
}

#[cfg(test)]
mod tests {
    use evenkeel_node::node::Node;

    use super::*;

    /// Returns the names of a request's row, and of the row under which it is counted.
    fn names(registry: &Registry<Node>, line: &str) -> [&'static str; 2] {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        let row = registry.find(&Arguments::from_slices(&words));
        [row.spec.name, registry.rows[row.number].spec.name]
    }

    #[test]
    fn every_row_is_found_by_its_name() {
        let registry = Registry::new(true);
        for row in &registry.rows {
            let line = row.spec.name.to_uppercase().replace('|', " ");
            assert_eq!(names(&registry, &line)[0], row.spec.name);
        }
    }

    #[test]
    fn a_request_has_the_longest_name_that_it_starts_with() {
        let registry = Registry::new(true);
        for (line, expected) in [
            ("vGet key", ["vget"; 2]),
            ("BITFIELD_RO key", ["bitfield_ro"; 2]),
            ("CLIENT MAINT_NOTIFICATIONS", ["client"; 2]),
            ("CLIENT TRACKING off", ["client|tracking", "client"]),
            ("EVENKEEL REPAIR", ["evenkeel|repair"; 2]),
            ("EVENKEEL KEYSPACE DROP list", ["evenkeel|keyspace|drop", "evenkeel"]),
            ("EVENKEEL KEYSPACE|LIST DROP a", ["evenkeel"; 2]),
            ("client|id", [UNKNOWN; 2]),
            ("", [UNKNOWN; 2]),
        ] {
            assert_eq!(names(&registry, line), expected, "{line}");
        }
        assert_eq!(names(&Registry::new(false), "GETBIT key 0"), [UNKNOWN; 2]);
    }
}
