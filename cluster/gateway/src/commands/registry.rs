//! The registry of all RESP commands. Dispatch, permissions, the firewall, metrics and `COMMAND` use
//! its rows.
//!
//! The rows of data commands come from the node. Each other command is declared in `rows` of its
//! family's file.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_node::command::Invocation;
use evenkeel_node::command::registry::{self as data, DataCommand};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{self, Command, CommandError};
use evenkeel_wire::table::{
    COMMANDS, CommandInfo, FLAG_BLOCKING, FLAG_NO_MULTI, NameTable, Spec, Specs,
};
use smallvec::SmallVec;

use crate::commands::{self, CommandContext, Outcome, redis_port, sentinel_port};
use crate::security::Access;
use crate::security::rules::any_user;
use crate::service::Service;
use crate::session::Order;

/// The name under which unknown commands are counted.
const UNKNOWN: &str = "unknown";
/// More bytes than any word of a name has.
const WORD_SIZE_MAX: usize = 32;

pub(crate) struct Registry<S> {
    /// The rows of the command table by `Name`, then the others. The last one is for unknown commands.
    rows: Vec<Row<S>>,
    by_name: BTreeMap<&'static [u8], usize>,
    /// The rows whose names have one word, and start no longer name.
    without_subcommands: NameTable<usize>,
    specs: Specs,
}

pub(crate) struct Row<S> {
    pub(crate) spec: Spec,
    /// The position of the row under which the command is counted.
    pub(crate) number: usize,
    pub(crate) order: Order,
    pub(crate) in_multi: InMulti<S>,
    /// What the command needs besides the permissions on its keys.
    pub(crate) access: AccessRule<S>,
    /// The bytes that count against the pipeline limits until the gateway's reply is ready.
    reply_size: usize,
    standing: Standing,
    handler: Handler<S>,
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

/// What happens to a command between `MULTI` and `EXEC`.
pub(crate) enum InMulti<S> {
    Queued,
    /// It controls the transaction or the connection.
    RunsAtOnce,
    /// It is queued if this finds that it would change nothing.
    QueuedIf(fn(&CommandContext<'_, S>) -> bool),
    Refused,
}

enum Handler<S> {
    Data(&'static DataCommand),
    /// It gets the result of the wire crate's parser, which also words the error for an unknown name.
    Typed(RunTyped<S>),
    /// It reads its arguments itself.
    Raw(Run<S>),
}

/// Returns the access that a command needs, given the selected keyspace.
pub(crate) type AccessRule<S> = for<'a> fn(&S, u8, &'a Arguments<'_>) -> Access<'a>;
pub(crate) type Run<S> = fn(&mut CommandContext<'_, S>) -> Outcome;
pub(crate) type RunTyped<S> = fn(&mut CommandContext<'_, S>, &Command<'_>) -> Outcome;

/// A request that its row has checked.
pub(crate) enum Parsed<'a, S> {
    Data(Invocation<'a>),
    Typed(Command<'a>, RunTyped<S>),
    Raw(Run<S>),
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
        let mut registry = Registry {
            rows: Vec::new(),
            by_name: BTreeMap::new(),
            without_subcommands: NameTable::from_iter([]),
            specs: Specs::default(),
        };
        // These keep the positions, and remain for `HELP` and for a subcommand that is unknown.
        infos.into_iter().for_each(|info| registry.insert(Row::typed(info.into(), any_user, help)));
        for row in data::rows() {
            if has_node || registry.by_name.contains_key(row.spec().name.as_bytes()) {
                registry.insert(Row::with_handler(*row.spec(), any_user, Handler::Data(row)));
            }
        }
        commands::rows().for_each(|row| registry.insert(row));
        let unknown = registry.rows.len();
        registry.rows.push(Row::typed(Spec::new(UNKNOWN, -1, 0, ""), any_user, help).stub());
        for (position, row) in registry.rows.iter_mut().enumerate() {
            let first_word = row.spec.name.split('|').next().unwrap_or_default();
            let group = registry.by_name.get(first_word.as_bytes()).map_or(unknown, |it| *it);
            row.number = if row.standing == Standing::Own { position } else { group };
        }

        let names = registry.rows[..unknown].iter().map(|row| row.spec.name);
        let parents =
            BTreeSet::from_iter(names.clone().filter_map(|it| Some(it.split_once('|')?.0)));
        let is_whole = |name: &str| !name.contains('|') && !parents.contains(name);
        registry.without_subcommands = names.zip(0..).filter(|(name, _)| is_whole(name)).collect();
        registry
    }

    /// Returns the registry of `listen.sentinel`. Its rows have the same numbers as those of the other ports.
    pub(crate) fn for_sentinel() -> Registry<S> {
        let mut registry = Registry::new(true);
        for row in &mut registry.rows {
            if let Some(run) = sentinel_port::replacement(row.spec.name) {
                let spec = Spec::new(row.spec.name, -1, 0, "");
                *row = Row { number: row.number, ..Row::new(spec, any_user, run) };
            }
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
        let position = arguments.get(0).and_then(|name| self.without_subcommands.get(name));
        &self.rows[position.unwrap_or_else(|| self.search(arguments))]
    }

    fn search(&self, arguments: &Arguments<'_>) -> usize {
        let mut name = SmallVec::<u8, 32>::new();
        let mut found = self.rows.len() - 1;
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
        Row::with_handler(spec, access, Handler::Raw(run))
    }

    pub(crate) fn typed(spec: Spec, access: AccessRule<S>, run: RunTyped<S>) -> Row<S> {
        Row::with_handler(spec, access, Handler::Typed(run))
    }

    pub(crate) fn is_data(&self) -> bool {
        matches!(self.handler, Handler::Data(_))
    }

    fn with_handler(spec: Spec, access: AccessRule<S>, handler: Handler<S>) -> Row<S> {
        let order = match spec.name {
            "sort" | "sort_ro" => Order::Alone, // Their patterns may name any key.
            // A client may ask for the next parts of a snapshot ahead of time.
            "evenkeel|snapshot" => Order::Free,
            // They change or report keyspaces, users and nodes, on which any other command may depend.
            name if name.starts_with("evenkeel|") => Order::Alone,
            // `WAIT` counts the replicas that have the earlier writes, so those must have completed.
            _ if spec.has(FLAG_BLOCKING) => Order::AfterEarlier,
            _ => Order::Free,
        };
        let in_multi = if spec.has(FLAG_NO_MULTI) { InMulti::Refused } else { InMulti::Queued };
        Row {
            spec,
            number: 0,
            order,
            in_multi,
            access,
            reply_size: 0,
            standing: Standing::Own,
            handler,
        }
    }

    pub(crate) fn in_multi(self, in_multi: InMulti<S>) -> Row<S> {
        Row { in_multi, ..self }
    }

    pub(crate) fn reserving(self, reply_size: usize) -> Row<S> {
        Row { reply_size, ..self }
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
        let parsed = match self.handler {
            Handler::Data(row) => Invocation::new(row, arguments.list(0)).map(Parsed::Data),
            Handler::Typed(run) => command::parse(arguments).map(|typed| Parsed::Typed(typed, run)),
            Handler::Raw(run) if self.spec.takes(arguments.count()) => Ok(Parsed::Raw(run)),
            Handler::Raw(_) => Err(CommandError::ArgumentCount { name: self.spec.name.into() }),
        };
        parsed.unwrap_or_else(Parsed::Invalid)
    }
}

impl<'a, S: Service> Parsed<'a, S> {
    pub(crate) fn as_typed(&self) -> Option<&Command<'a>> {
        if let Parsed::Typed(command, _) = self { Some(command) } else { None }
    }

    pub(crate) fn run(&self, ctx: &mut CommandContext<'_, S>) -> Outcome {
        match self {
            Parsed::Data(command) => commands::data::start(ctx, command),
            Parsed::Typed(command, run) => {
                redis_port::execute(ctx, command).unwrap_or_else(|| run(ctx, command))
            }
            Parsed::Raw(run) => run(ctx),
            Parsed::Invalid(error) => Outcome::error(error.to_string()),
        }
    }

    /// Estimates the size of the reply, in bytes.
    pub(crate) fn reply_size(&self, row: &Row<S>, service: &Rc<S>, keyspace: u8) -> usize {
        let Parsed::Data(command) = self else { return row.reply_size };
        service.estimate_reply(keyspace, command)
    }
}

fn help<S: Service>(ctx: &mut CommandContext<'_, S>, command: &Command<'_>) -> Outcome {
    let Command::Help { command } = command else { unreachable!("every other command has a row") };
    Outcome::Reply(ctx.registry.specs().help(command))
}

/// Returns the description that the wire crate publishes for a command.
pub(crate) fn published(name: &str) -> Spec {
    *Specs::default().get(name.as_bytes()).expect("the command table describes the command")
}

#[cfg(test)]
mod tests {
    use evenkeel_node::node::Node;

    use super::*;
    use crate::metrics::requests::Class;
    use crate::metrics::resp::class_of;

    /// Returns the names of a request's row, and of the row under which it is counted.
    fn names(registry: &Registry<Node>, line: &str) -> [&'static str; 2] {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        let row = registry.find(&Arguments::from_slices(&words));
        [row.spec.name, registry.rows[row.number].spec.name]
    }

    #[test]
    fn commands_have_the_class_of_what_they_do() {
        let registry = Registry::<Node>::new(true);
        let class_of = |name: &str| {
            class_of(&registry.rows().iter().find(|row| row.spec.name == name).unwrap().spec)
        };
        for (class, names) in [
            (Class::Read, ["get", "vget", "memory|usage"]),
            (Class::Write, ["set", "exec", "flushdb"]),
            (Class::Scan, ["scan", "keys", "keyrange"]),
            (Class::Monitor, ["info", "evenkeel|nodes", "config|get"]),
            (Class::Admin, ["evenkeel|drain", "config|set", "evenkeel|repair"]),
            (Class::Other, ["ping", "select", "unknown"]),
        ] {
            assert_eq!(names.map(class_of), [class; 3], "{names:?}");
        }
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
