//! What clients ask, as commands, and what the answers mean, as the model says it.
//!
//! **Invariant.** Every value is written once in a run (a client's number and a count), so a value read
//! names the write that it came from.

use evenkeel_wire::reply::Reply;

use crate::checkers::history::Outcome;
use crate::checkers::model::{Action, Answer, Step, Value};
use crate::random::Random;
use crate::scenarios::plan::ObjectKind;

#[cfg(test)]
mod tests;

/// How many keys an object has.
pub const KEY_COUNT: usize = 2;

/// How the steps are put into commands.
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

/// One thing to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// What it means.
    pub steps: Vec<Step>,
    /// How it is said.
    pub shape: Shape,
}

/// A command as it goes over the wire.
pub type Command = Vec<Vec<u8>>;

/// Takes the words of one command after the other.
pub type Say<'a> = &'a mut dyn FnMut(&[&[u8]]);

/// A key's name is no longer, but for its padding.
const NAME_SIZE_USUAL: usize = 16;

/// One client's requests.
#[derive(Debug)]
pub struct Workload {
    random: Random,
    padding: usize,
    count: u64,
    /// The last value. It begins with the client's name, of so many bytes.
    text: String,
    name_size: usize,
}

impl Workload {
    /// With a stream of its own; every fourth value gets so many bytes more.
    pub fn new(random: Random, client: u32, padding: usize) -> Workload {
        let text = format!("c{client}n");
        Workload { random, padding, count: 0, name_size: text.len(), text }
    }

    /// A value that nobody else writes.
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

    /// The next request to an object of this kind.
    pub fn request(&mut self, kind: ObjectKind) -> Request {
        match kind {
            ObjectKind::Register => self.register(),
            ObjectKind::Counter => self.counter(),
            ObjectKind::Text => self.text(),
            ObjectKind::Journal => self.journal(),
            ObjectKind::Lock => self.lock(),
        }
    }

    /// Both keys of a register get a value with all the padding.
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
            // Without padding: texts would grow without bound, and each append writes all of it.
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

/// What keys are called: those of an object share a hash slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Names {
    /// So many bytes are added to each.
    pub padding: usize,
}

impl Names {
    /// The name of a key.
    pub fn key(self, object: usize, key: usize) -> String {
        let mut name = String::with_capacity(NAME_SIZE_USUAL + self.padding);
        name.push_str("{object-");
        push_decimal(&mut name, object as u64);
        name.push_str(if key == 0 { "}x" } else { "}y" });
        name.extend(std::iter::repeat_n('_', self.padding));
        name
    }

    /// Says the commands of a request to an object, to be sent at once. (For `Guarded`: the second half.)
    pub fn say(self, object: usize, request: &Request, say: Say<'_>) {
        let steps = &request.steps;
        match request.shape {
            Shape::Single => steps.iter().for_each(|step| self.say_step(object, step, say)),
            Shape::GetMany => self.say_many(b"MGET", object, steps, say),
            Shape::SetMany => self.say_many(b"MSET", object, steps, say),
            Shape::Transaction | Shape::Guarded => {
                say(&[b"MULTI"]);
                steps.iter().for_each(|step| self.say_step(object, step, say));
                say(&[b"EXEC"]);
            }
        }
    }

    /// WATCH and GET of a guarded request.
    pub fn say_guard(self, object: usize, request: &Request, say: Say<'_>) {
        let key = self.key(object, request.steps[0].0);
        say(&[b"WATCH", key.as_bytes()]);
        say(&[b"GET", key.as_bytes()]);
    }

    fn say_step(self, object: usize, (key, action): &Step, say: Say<'_>) {
        let key = self.key(object, *key);
        let key = key.as_bytes();
        match action {
            Action::Get => say(&[b"GET", key]),
            Action::Set(value) | Action::CompareAndSet(_, value) => {
                say(&[b"SET", key, value.as_bytes()]);
            }
            Action::SetIfAbsent(value) => say(&[b"SET", key, value.as_bytes(), b"NX"]),
            Action::Delete => say(&[b"DEL", key]),
            Action::Append(value) => say(&[b"APPEND", key, value.as_bytes()]),
            Action::Increment(by) => say(&[b"INCRBY", key, by.to_string().as_bytes()]),
        }
    }

    fn say_many(self, name: &[u8], object: usize, steps: &[Step], say: Say<'_>) {
        let keys: Vec<String> = steps.iter().map(|(key, _)| self.key(object, *key)).collect();
        let mut words = vec![name];
        for (key, (_, action)) in keys.iter().zip(steps) {
            words.push(key.as_bytes());
            if let Action::Set(value) = action {
                words.push(value.as_bytes());
            }
        }
        say(&words);
    }
}

/// `write!` takes ten times as long, and every request has several numbers.
pub(crate) fn push_decimal(text: &mut String, number: u64) {
    if 10 <= number {
        push_decimal(text, number / 10);
    }
    text.push(char::from(b'0' + (number % 10) as u8));
}

/// What the replies to `Names::say` mean.
///
/// # Errors
/// No server may answer like this.
pub fn outcome(request: &Request, replies: &[Reply]) -> Result<Outcome, String> {
    if let Some(Reply::Error(error)) = replies.iter().find(|reply| reply.is_error()) {
        return match request.steps[..] {
            [(_, Action::Increment(_))] if error.contains("not an integer") => {
                Ok(Outcome::Answered(vec![Answer::NotANumber]))
            }
            _ => failure(error),
        };
    }
    let strange = || format!("strange replies to {:?}: {replies:?}", request.steps);
    let last = replies.last().ok_or_else(strange)?;
    let answers: Option<Vec<Answer>> = match (request.shape, last) {
        (Shape::Single, reply) => answer(&request.steps[0].1, reply).map(|answer| vec![answer]),
        (Shape::SetMany, reply) => {
            (*reply == Reply::OK).then(|| vec![Answer::Done; request.steps.len()])
        }
        (Shape::Guarded, Reply::Null | Reply::NullArray) => {
            return Ok(Outcome::Refused("somebody else was faster".to_owned()));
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
    answers.map(Outcome::Answered).ok_or_else(strange)
}

/// Whether every error among these is one that clients have to expect.
///
/// # Errors
/// The first that is not.
pub fn check_errors(replies: &[Reply]) -> Result<(), String> {
    replies.iter().try_for_each(|reply| match reply {
        Reply::Error(error) => failure(error).map(drop),
        _ => Ok(()),
    })
}

/// Errors that say that nothing happened.
const REFUSALS: &[&str] = &["CLUSTERDOWN", "LOADING", "EXECABORT", "TRYAGAIN", "DISKFULL", "MOVED"];

/// Errors that say that nobody knows.
const DOUBTS: &[&str] = &["TIMEOUT", "ERR the node is stopping", "ERR the request was applied"];

/// What an error says of its request.
///
/// # Errors
/// No client expects it.
pub fn failure(error: &str) -> Result<Outcome, String> {
    if REFUSALS.iter().any(|refusal| error.starts_with(refusal)) {
        Ok(Outcome::Refused(error.to_owned()))
    } else if DOUBTS.iter().any(|doubt| error.starts_with(doubt)) {
        Ok(Outcome::Unknown(error.to_owned()))
    } else {
        Err(format!("no client expects the error `{error}`"))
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
