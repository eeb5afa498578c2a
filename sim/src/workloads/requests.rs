//! Generates the main clients' requests, encodes them as commands, and converts replies to the
//! model's answers.
//!
//! **Invariant.** Every value is unique within a run (a client number and a counter), so a value
//! that is read identifies its write.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::checkers::history::Outcome;
use crate::checkers::model::{Action, Answer, Step, Value};
use crate::random::Random;
use crate::scenarios::plan::ObjectKind;

#[cfg(test)]
mod tests;

/// Number of keys per object.
pub const KEY_COUNT: usize = 2;

/// How the steps of a request map to commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// One step, one command.
    #[default]
    Single,
    /// MGET of all steps' keys.
    GetMany,
    /// MSET of all steps' keys.
    SetMany,
    /// MULTI, the steps, EXEC.
    Transaction,
    /// WATCH and GET first; then the one step, a `CompareAndSet` against what GET found, as a
    /// transaction.
    Guarded,
}

/// One client request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The actions, in the model's terms.
    pub steps: Vec<Step>,
    /// How they are sent.
    pub shape: Shape,
}

/// A command as a list of arguments.
pub type Command = Vec<Vec<u8>>;

/// Receives the arguments of each command in turn.
pub(crate) type CommandSink<'a> = &'a mut dyn FnMut(&[&[u8]]);

/// Usual maximum key length, without padding.
const NAME_SIZE_USUAL: usize = 16;

/// The request generator of one client.
#[derive(Debug)]
pub struct Workload {
    random: Random,
    padding: usize,
    count: u64,
    /// The last value. Its first `name_size` bytes are the client's name.
    text: String,
    name_size: usize,
}

impl Workload {
    /// Creates a generator with its own random stream. Every fourth value gets `padding` extra
    /// bytes.
    pub fn new(random: Random, client: u32, padding: usize) -> Workload {
        let text = format!("c{client}n");
        Workload { random, padding, count: 0, name_size: text.len(), text }
    }

    /// Returns a new unique value.
    pub fn value(&mut self) -> Value {
        let padding = if self.count.is_multiple_of(4) { self.padding } else { 0 };
        self.padded(padding)
    }

    fn padded(&mut self, padding: usize) -> Value {
        self.count += 1;
        self.text.truncate(self.name_size);
        push_decimal(&mut self.text, self.count);
        self.text.push_str(&"_".repeat(padding));
        self.text.push('.');
        self.text.as_str().into()
    }

    /// Draws the next request for an object of this kind.
    pub fn request(&mut self, kind: ObjectKind) -> Request {
        match kind {
            ObjectKind::Register => self.register(),
            ObjectKind::Counter => self.counter(),
            ObjectKind::Text => self.text(),
            ObjectKind::Journal => self.journal(),
            ObjectKind::Lock => self.lock(),
        }
    }

    /// Returns a request that sets both keys of a register to fully padded values.
    pub fn fill(&mut self) -> Request {
        Request { steps: both(|| Action::Set(self.padded(self.padding))), shape: Shape::SetMany }
    }

    fn register(&mut self) -> Request {
        let key = self.random.below(2) as usize;
        let single = |action| Request { steps: vec![(key, action)], shape: Shape::Single };
        match self.random.below(20) {
            0..6 => single(Action::Get),
            6..11 => single(Action::Set(self.value())),
            11 => single(Action::Delete),
            12 | 13 => single(Action::SetIfAbsent(self.value())),
            14 => {
                let action = Action::CompareAndSet(None, self.value());
                Request { steps: vec![(key, action)], shape: Shape::Guarded }
            }
            15 => Request { steps: both(|| Action::Get), shape: Shape::GetMany },
            16 => Request { steps: both(|| Action::Set(self.value())), shape: Shape::SetMany },
            17 => Request { steps: both(|| Action::Get), shape: Shape::Transaction },
            18 => Request {
                steps: vec![(key, Action::Get), (1 - key, Action::Set(self.value()))],
                shape: Shape::Transaction,
            },
            _ => Request { steps: both(|| Action::Set(self.value())), shape: Shape::Transaction },
        }
    }

    fn counter(&mut self) -> Request {
        let (action, shape) = match self.random.below(20) {
            0..12 => (Action::Increment(1), Shape::Single),
            12..18 => (Action::Get, Shape::Single),
            18 => (Action::Delete, Shape::Single),
            _ => {
                let steps = vec![(0, Action::Increment(1)), (0, Action::Get)];
                return Request { steps, shape: Shape::Transaction };
            }
        };
        Request { steps: vec![(0, action)], shape }
    }

    fn journal(&mut self) -> Request {
        let appends = self.random.below(20) < 12;
        let action = if appends { Action::Append(self.padded(0)) } else { Action::Get };
        Request { steps: vec![(0, action)], shape: Shape::Single }
    }

    fn lock(&mut self) -> Request {
        let action = match self.random.below(20) {
            0..9 => Action::SetIfAbsent(self.value()),
            9..18 => Action::Delete,
            _ => Action::Get,
        };
        Request { steps: vec![(0, action)], shape: Shape::Single }
    }

    fn text(&mut self) -> Request {
        let action = match self.random.below(20) {
            // No padding: texts would grow without bound, and each append rewrites the whole value.
            0..8 => Action::Append(self.padded(0)),
            8..15 => Action::Get,
            15..18 => Action::Set(self.value()),
            _ => Action::Delete,
        };
        Request { steps: vec![(0, action)], shape: Shape::Single }
    }
}

fn both(mut action: impl FnMut() -> Action) -> Vec<Step> {
    (0..KEY_COUNT).map(|key| (key, action())).collect()
}

/// Builds keys and commands. The keys of one object share a hash slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyNames {
    /// Bytes added to each key.
    pub padding: usize,
}

impl KeyNames {
    /// Returns one key of an object.
    pub(crate) fn key(self, object: usize, key: usize) -> String {
        let mut name = String::with_capacity(NAME_SIZE_USUAL + self.padding);
        name.push_str("{object-");
        push_decimal(&mut name, object as u64);
        name.push_str(if key == 0 { "}x" } else { "}y" });
        name.extend(std::iter::repeat_n('_', self.padding));
        name
    }

    /// Encodes a request as commands to be sent together. For `Guarded`, this is the second half.
    pub(crate) fn encode(self, object: usize, request: &Request, sink: CommandSink<'_>) {
        let steps = &request.steps;
        match request.shape {
            Shape::Single => steps.iter().for_each(|step| self.encode_step(object, step, sink)),
            Shape::GetMany => self.encode_many(b"MGET", object, steps, sink),
            Shape::SetMany => self.encode_many(b"MSET", object, steps, sink),
            Shape::Transaction | Shape::Guarded => {
                sink(&[b"MULTI"]);
                steps.iter().for_each(|step| self.encode_step(object, step, sink));
                sink(&[b"EXEC"]);
            }
        }
    }

    /// Encodes the WATCH and GET of a guarded request.
    pub(crate) fn encode_guard(self, object: usize, request: &Request, sink: CommandSink<'_>) {
        let key = self.key(object, request.steps[0].0);
        sink(&[b"WATCH", key.as_bytes()]);
        sink(&[b"GET", key.as_bytes()]);
    }

    fn encode_step(self, object: usize, (key, action): &Step, sink: CommandSink<'_>) {
        let key = self.key(object, *key);
        let key = key.as_bytes();
        match action {
            Action::Get => sink(&[b"GET", key]),
            Action::Set(value) | Action::CompareAndSet(_, value) => {
                sink(&[b"SET", key, value.as_bytes()]);
            }
            Action::SetIfAbsent(value) => sink(&[b"SET", key, value.as_bytes(), b"NX"]),
            Action::Delete => sink(&[b"DEL", key]),
            Action::Append(value) => sink(&[b"APPEND", key, value.as_bytes()]),
            Action::Increment(by) => sink(&[b"INCRBY", key, by.to_string().as_bytes()]),
        }
    }

    fn encode_many(self, name: &[u8], object: usize, steps: &[Step], sink: CommandSink<'_>) {
        let keys: Vec<String> = steps.iter().map(|(key, _)| self.key(object, *key)).collect();
        let mut words = vec![name];
        for (key, (_, action)) in keys.iter().zip(steps) {
            words.push(key.as_bytes());
            if let Action::Set(value) = action {
                words.push(value.as_bytes());
            }
        }
        sink(&words);
    }
}

/// Appends a decimal number. `write!` takes ten times as long, and every request has several
/// numbers.
pub(crate) fn push_decimal(text: &mut String, number: u64) {
    if 10 <= number {
        push_decimal(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

/// Converts the replies to the commands from `KeyNames::encode` into an outcome.
///
/// # Errors
/// No correct server sends these replies.
pub fn outcome(request: &Request, replies: &[Reply]) -> Result<Outcome, String> {
    if let Some(Reply::Error(error)) = replies.iter().find(|reply| reply.is_error()) {
        return match request.steps[..] {
            [(_, Action::Increment(_))] if error.contains("not an integer") => {
                Ok(Outcome::Answered(vec![Answer::NotANumber]))
            }
            _ => failure(error),
        };
    }
    let unexpected = || format!("unexpected replies to {:?}: {replies:?}", request.steps);
    let last = replies.last().ok_or_else(unexpected)?;
    let answers: Option<Vec<Answer>> = match (request.shape, last) {
        (Shape::Single, reply) => answer(&request.steps[0].1, reply).map(|answer| vec![answer]),
        (Shape::SetMany, reply) => {
            (*reply == Reply::OK).then(|| vec![Answer::Done; request.steps.len()])
        }
        (Shape::Guarded, Reply::Null | Reply::NullArray) => {
            return Ok(Outcome::Refused("the watched key changed".to_owned()));
        }
        (Shape::GetMany | Shape::Transaction | Shape::Guarded, Reply::Array(parts)) => {
            if let Some(Reply::Error(error)) = parts.iter().find(|reply| reply.is_error()) {
                return failure(error);
            }
            let pairs = request.steps.iter().zip(parts);
            let answers = pairs.map(|((_, action), reply)| answer(action, reply)).collect();
            if parts.len() == request.steps.len() { answers } else { None }
        }
        _ => None,
    };
    answers.map(Outcome::Answered).ok_or_else(unexpected)
}

/// Converts an error reply into an outcome.
///
/// # Errors
/// The error is not one that clients expect.
pub fn failure(error: &str) -> Result<Outcome, String> {
    // The checker has its own list, so that it does not depend on `ErrorKind::outcome` being right.
    match ErrorKind::of(error) {
        ErrorKind::NoLeader
        | ErrorKind::Loading
        | ErrorKind::TransactionAborted
        | ErrorKind::TryAgain
        | ErrorKind::DiskFull
        | ErrorKind::Moved => Ok(Outcome::Refused(error.to_owned())),
        ErrorKind::Timeout | ErrorKind::Stopping | ErrorKind::ReplyLost => {
            Ok(Outcome::Unknown(error.to_owned()))
        }
        _ => Err(format!("no client expects the error `{error}`")),
    }
}

fn answer(action: &Action, reply: &Reply) -> Option<Answer> {
    Some(match (action, reply) {
        (Action::Get, Reply::Null) => Answer::Holds(None),
        (Action::Get, Reply::Bulk(bytes)) => {
            let lossy = |_| String::from_utf8_lossy(bytes).into();
            Answer::Holds(Some(str::from_utf8(bytes).map_or_else(lossy, Value::from)))
        }
        (Action::Set(_), reply) if *reply == Reply::OK => Answer::Done,
        (Action::SetIfAbsent(_), Reply::Null) => Answer::Happened(false),
        (Action::SetIfAbsent(_) | Action::CompareAndSet(..), reply) if *reply == Reply::OK => {
            Answer::Happened(true)
        }
        (Action::Delete, Reply::Integer(count @ (0 | 1))) => Answer::Happened(*count == 1),
        (Action::Increment(_), Reply::Integer(number)) => Answer::Number(*number),
        (Action::Append(_), Reply::Integer(size)) => Answer::Size(usize::try_from(*size).ok()?),
        _ => return None,
    })
}
