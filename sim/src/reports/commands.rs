//! The commands and replies of all clients but the main ones, and the choice of those that a failure
//! concerns. Every workload's keys have a `:` in their names, which tells them from other words.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_runtime::simulated::{self, NodeId, record::record};
use evenkeel_wire::reply::Reply;

use super::failure::marked;
use super::text::{describe, push_word, seconds};
use crate::checkers::one_failure::{self, Request};
use crate::environment::fault::{NodeIndex, node_name};
use crate::simulation::world;

/// Number of operations in a report, apart from earlier marked ones.
const LEDGER_LENGTH: usize = 40;
/// The words of a pipeline are omitted beyond this many bytes.
const TEXT_SIZE_MAX: usize = 400;

/// Logs the pipelines of one connection.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    node: NodeIndex,
    keyspace: u8,
    /// The consistency level, if the client has chosen one.
    level: String,
}

/// The pipelines, in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct CommandLog {
    exchanges: Vec<Exchange>,
    /// The client and the time of the entry of a decision log that each host is replaying.
    steps: BTreeMap<NodeId, (u32, u64)>,
}

#[derive(Debug)]
struct Exchange {
    host: NodeId,
    origin: Recorder,
    step: Option<(u32, u64)>,
    sent_ns: u64,
    commands: String,
    /// Each `SELECT` and `CONSISTENCY`, by its position. `commands` may be cut short.
    settings: Vec<(usize, String)>,
    replies: Option<(u64, String)>,
}

/// The keys that a failure concerns, with the operations on them.
#[derive(Default)]
pub(crate) struct Subject {
    pub(crate) keyspace: u8,
    pub(crate) keys: BTreeSet<String>,
    pub(crate) ledger: Vec<String>,
    /// When each marked operation ended.
    pub(crate) marked_ns: Vec<u64>,
}

impl Recorder {
    pub(crate) fn new(node: NodeIndex) -> Recorder {
        Recorder { node, keyspace: 0, level: String::new() }
    }

    pub(crate) fn node(&self) -> NodeIndex {
        self.node
    }

    /// Returns the selected keyspace.
    pub(crate) fn keyspace(&self) -> u8 {
        self.keyspace
    }

    /// Logs a pipeline, also for the timeline. Pass the result to `end`.
    pub(crate) fn begin(
        &self,
        commands: impl IntoIterator<Item: IntoIterator<Item: AsRef<[u8]>>>,
    ) -> usize {
        let mut text = String::new();
        let host = simulated::this_node();
        let world = world();
        let mut settings = Vec::new();
        let mut is_cut = false;
        for (index, command) in commands.into_iter().enumerate() {
            let mut setting = None::<String>;
            for (position, word) in command.into_iter().enumerate() {
                let word = word.as_ref();
                if position == 0 && matches!(word, b"SELECT" | b"CONSISTENCY") {
                    setting = Some(String::from_utf8_lossy(word).into_owned());
                } else if let Some(name) = setting.take() {
                    settings.push((index, format!("{name} {}", String::from_utf8_lossy(word))));
                }
                is_cut = is_cut || !append_word(&mut text, word, position == 0);
            }
        }

        record("ask", host, || &text);
        let log = &mut *world.command_log.borrow_mut();
        let origin = self.clone();
        let step = log.steps.get(&host).copied();
        let sent_ns = simulated::now_ns();
        log.exchanges.push(Exchange {
            host,
            origin,
            step,
            sent_ns,
            commands: text,
            settings,
            replies: None,
        });
        log.exchanges.len() - 1
    }

    /// Logs the replies, and follows the settings. A pipeline that begins with one counts as sent under them.
    pub(crate) fn end(&mut self, sent: usize, replies: &[Reply]) {
        let world = world();
        let mut log = world.command_log.borrow_mut();
        let exchange = &mut log.exchanges[sent];
        for (index, setting) in std::mem::take(&mut exchange.settings) {
            match setting.split_once(' ').filter(|_| replies.get(index) == Some(&Reply::OK)) {
                Some(("SELECT", number)) => self.keyspace = number.parse().unwrap_or_default(),
                Some((_, level)) => self.level = format!(" at {level}"),
                None => (),
            }
        }
        if exchange.commands.starts_with("SELECT ") || exchange.commands.starts_with("CONSISTENCY ")
        {
            exchange.origin = self.clone();
        }

        let text = Vec::from_iter(replies.iter().map(describe)).join("; ");
        record("answer", exchange.host, || &text);
        exchange.replies = Some((simulated::now_ns(), text));
        drop(log);
        one_failure::check_replies(
            &world,
            world.command_log.borrow().exchanges[sent].request(),
            replies,
        );
    }
}

/// Appends a word of a command. Returns `false` if the text is long enough, and has been ended instead.
fn append_word(text: &mut String, word: &[u8], begins_command: bool) -> bool {
    if !text.is_empty() {
        text.push_str(if begins_command { "; " } else { " " });
    }

    let has_room = text.len() <= TEXT_SIZE_MAX;
    match has_room {
        true => push_word(text, word),
        false => text.push_str("..."),
    }
    has_room
}

impl CommandLog {
    /// Attributes this host's next commands to an entry of the decision log, or to none.
    pub(crate) fn set_step(&mut self, step: Option<(u32, u64)>) {
        self.steps.remove(&simulated::this_node());
        self.steps.extend(step.map(|step| (simulated::this_node(), step)));
    }

    /// Returns this host's latest pipeline, if it has no reply.
    pub(crate) fn unanswered(&self) -> Option<Request<'_>> {
        let own = self.exchanges.iter().rfind(|it| it.host == simulated::this_node())?;
        own.replies.is_none().then(|| own.request())
    }

    /// Describes a host's latest pipeline and its result.
    pub(crate) fn last_step_of(&self, host: NodeId) -> Option<String> {
        let Exchange { origin, sent_ns, commands, replies, .. } =
            self.exchanges.iter().rfind(|it| it.host == host)?;
        let result = replies.as_ref().map_or("no reply", |(_, text)| text);
        let node = node_name(origin.node);
        Some(format!("`{commands}` on {node} at {}, with {result}", seconds(*sent_ns)))
    }

    /// Returns the number of pipelines that were answered.
    pub(crate) fn answered_count(&self) -> u64 {
        self.exchanges.iter().filter(|exchange| exchange.replies.is_some()).count() as u64
    }

    /// Returns the keys that were used in a keyspace, apart from those that are logged abbreviated.
    pub(crate) fn keys_in(&self, keyspace: u8) -> BTreeSet<Vec<u8>> {
        let own = self.exchanges.iter().filter(|exchange| exchange.origin.keyspace == keyspace);
        let keys = BTreeSet::from_iter(own.flat_map(|exchange| keys_in(&exchange.commands)));
        keys.into_iter().map(Vec::from).collect()
    }

    /// Returns the commands of each entry of the decision log.
    pub(crate) fn by_step(&self) -> BTreeMap<(u32, u64), Vec<&str>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (step, exchange) in self.exchanges.iter().filter_map(|it| Some((it.step?, it))) {
            all.entry(step).or_default().push(exchange.commands.as_str());
        }
        all
    }

    /// Finds the operations on the keys that `claim` names, or else on those of the marked operations. An
    /// operation is marked if it is the failing client's last, or the claim has its time or its value.
    pub(crate) fn subject(&self, claim: &str, keyspace: Option<u8>) -> Option<Subject> {
        let own = self.exchanges.iter().rfind(|it| it.host == simulated::this_node());
        let values = values_in(claim);
        let is_marked = |it: &Exchange| {
            own.is_some_and(|own| std::ptr::eq(own, it))
                || claim.contains(&format!(" {}", seconds(it.sent_ns)))
                || values.iter().any(|value| it.has_value(value))
        };
        let all = || {
            self.exchanges
                .iter()
                .rev()
                .filter(|it| keyspace.is_none_or(|of| of == it.origin.keyspace))
        };
        let mut keys = BTreeSet::from_iter(keys_in(claim));
        if !all().any(|it| it.uses(&keys)) {
            keys.extend(all().filter(|it| is_marked(it)).flat_map(|it| keys_in(&it.commands)));
        }
        let first = || own.into_iter().chain(all()).find(|it| it.uses(&keys));
        let keyspace = keyspace.or_else(|| Some(first()?.origin.keyspace))?;
        let related = all().filter(|it| {
            it.origin.keyspace == keyspace && (it.uses(&keys) || it.commands.contains("FLUSHDB"))
        });
        let mut subject = Subject { keyspace, ..Subject::default() };
        let mut distance = 0;
        for exchange in related {
            let is_marked = is_marked(exchange);
            distance = if is_marked { 0 } else { distance + 1 };
            subject
                .ledger
                .extend((distance < LEDGER_LENGTH).then(|| marked(is_marked, &exchange.line())));
            subject.marked_ns.extend(exchange.replies.iter().filter(|_| is_marked).map(|it| it.0));
        }
        subject.ledger.reverse();
        Some(Subject { keys: keys.into_iter().map(str::to_owned).collect(), ..subject })
    }
}

impl Exchange {
    fn request(&self) -> Request<'_> {
        let Recorder { node, keyspace, .. } = self.origin;
        Request { node, keyspace, sent_ns: self.sent_ns, commands: &self.commands }
    }

    fn uses(&self, keys: &BTreeSet<&str>) -> bool {
        keys_in(&self.commands).any(|key| keys.contains(key))
    }

    /// A job also counts in the reply that delivers it.
    fn has_value(&self, value: &str) -> bool {
        let is_delivery = value.starts_with("0..") && !self.commands.contains("RANGE");
        let replies = self.replies.iter().filter(|_| is_delivery).flat_map(|(_, it)| words_in(it));
        words_in(&self.commands).chain(replies).any(|word| word == value)
    }

    fn line(&self) -> String {
        let Recorder { node, level, .. } = &self.origin;
        let commands = &self.commands;
        let (end, replies) = self
            .replies
            .as_ref()
            .map_or(("no reply".to_owned(), "?"), |(ns, it)| (seconds(*ns), it));
        let start = seconds(self.sent_ns);
        let client = simulated::name(self.host);
        let node = node_name(*node);
        format!("{start:>11}..{end:<10}  {client} via {node}{level}: {commands} -> {replies}")
    }
}

fn words_in(text: &str) -> impl Iterator<Item = &str> {
    text.split([' ', ',', ';', '\'', '"', '`', '(', ')', '[', ']'])
        .map(|it| it.trim_end_matches(':'))
}

fn keys_in(text: &str) -> impl Iterator<Item = &str> {
    words_in(text).filter(|word| word.contains(':') && word.starts_with(char::is_alphabetic))
}

/// Returns the values that a claim names, as they appear in commands.
fn values_in(claim: &str) -> Vec<String> {
    let pairs = words_in(claim).zip(words_in(claim).skip(1));
    let values = pairs.filter_map(|(kind, number)| match (kind, number.parse::<u64>().ok()?) {
        ("write", number) => Some(number.to_string()),
        ("job", number) => Some(format!("0..{number}")),
        ("element", number) => Some(format!("<{number}>")),
        _ => None,
    });
    values.collect()
}
