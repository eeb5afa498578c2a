//! Repro files. A repro file holds everything needed to reproduce a failing run elsewhere, and
//! everything that shrinking may edit. It contains the full plan, so it stays valid when plan
//! generation changes.
//!
//! ```text
//! {
//!  "format": 3, "oracle": "durability", "says": "...", "seed": ..., "commit": "...", "hash": "...",
//!  "plan": { topology, knobs, clocks, duration },
//!  "faults": [ one per line: time, fault and description ],
//!  "requests": null, or one per line: time, client, node and request
//! }
//! ```
//!
//! **Invariant.** Parsing a printed file gives the same `Repro`. Without `requests`, clients draw
//! theirs from the seed; with all of them, clients replay them. In both cases the run repeats event
//! by event. With a subset, clients send only those at their recorded times, so removing one
//! request does not move the others.

use std::fmt::{self, Write as _};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::checkers::history_text::{parse_action, print_step};
use crate::checkers::model::Step;
use crate::environment::fault::NodeIndex;
use crate::environment::fault::{Fault, node_name};
use crate::scenarios::plan::{NamedWorkload, Plan, Planned};
use crate::workloads::clients::{Choice, Decision};
use crate::workloads::operation::{Role, WorkloadOp};
use crate::workloads::requests::{Request, Shape};

#[cfg(test)]
mod tests;

/// The format version. Increment it when older simulators could misread a file.
const FORMAT: u64 = 3;

/// Separates the step of a named workload from the commands that it stands for, which are only for readers.
const COMMANDS_MARK: &str = " => ";

/// The contents of a repro file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repro {
    /// The checker that detected the failure and must detect it again; `None` for a passing run.
    pub oracle: Option<String>,
    /// The checker's failure message.
    pub says: String,
    /// The commit that the simulator was built from.
    pub commit: String,
    /// The planted bug, if any.
    pub planted: Option<String>,
    /// The event hash at that commit.
    pub hash: Option<String>,
    /// The plan of the run.
    pub plan: Plan,
    /// The decision log to replay; `None` if clients draw their requests from the seed.
    pub requests: Option<Vec<DecisionRecord>>,
    /// The true time at which the run ends unless it fails earlier; `None` to run the check phase
    /// to its end.
    pub until: Option<Duration>,
}

/// An entry of the decision log: a client's request, or its connection to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRecord {
    /// The scheduled time, in nanoseconds of true time.
    pub at_ns: u64,
    /// The client's number within its role.
    pub client: u32,
    /// The node that the client used.
    pub node: usize,
    /// The object of the request.
    pub object: usize,
    /// How the steps map to commands.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shape: Shape,
    /// The steps in the `history_text` format, or the commands of a `NamedWorkload`. An entry with
    /// neither steps nor an auxiliary operation means that the client closed its session and
    /// connected to the node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub steps: String,
    /// The operation, if the client belongs to an auxiliary workload.
    #[serde(default, skip_serializing_if = "is_default")]
    pub op: Option<WorkloadOp>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl DecisionRecord {
    /// Creates an entry in which a main client connects to a node.
    pub(crate) fn connect(at_ns: u64, client: u32, node: NodeIndex) -> DecisionRecord {
        let (shape, steps) = Default::default();
        DecisionRecord { at_ns, client, node, object: 0, shape, steps, op: None }
    }

    /// Creates the entry for a decision.
    pub fn new(decision: &Decision) -> DecisionRecord {
        let Decision { due_ns: at_ns, client, node, .. } = *decision;
        let connect = DecisionRecord::connect(at_ns, client, node);
        match &decision.choice {
            Choice::Connect => connect,
            Choice::Ask(object, request) => {
                let steps: Vec<String> = request.steps.iter().map(print_step).collect();
                let shape = request.shape;
                let steps = squeezed(&steps.join("; "));
                DecisionRecord { object: *object, shape, steps, ..connect }
            }
            Choice::Do(op) => {
                let mut record = DecisionRecord { object: op.object(client), ..connect };
                record.op = Some(op.clone());
                record
            }
        }
    }

    /// Returns the entry with these commands after its step, unless the step shows them already.
    pub(crate) fn with_commands(&self, commands: Option<&str>) -> DecisionRecord {
        let step = self.split_commands().map_or(&*self.steps, |(step, _)| step);
        let steps = match commands.filter(|_| self.is_abbreviated()) {
            Some(commands) => format!("{step}{COMMANDS_MARK}{commands}"),
            None => step.to_owned(),
        };
        DecisionRecord { steps, ..self.clone() }
    }

    fn split_commands(&self) -> Option<(&str, &str)> {
        self.steps.split_once(COMMANDS_MARK).filter(|_| self.is_abbreviated())
    }

    fn is_abbreviated(&self) -> bool {
        let is_literal =
            |it: NamedWorkload| it == NamedWorkload::TypedClients || it.oracle() == "commands";
        !self.steps.is_empty() && NamedWorkload::of(self).is_some_and(|it| !is_literal(it))
    }

    /// Returns true if the entry only connects and sends no request.
    pub fn is_connect(&self) -> bool {
        self.request_count() == 0
    }

    /// See `WorkloadOp::request_count`.
    pub fn request_count(&self) -> usize {
        self.op.as_ref().map_or(usize::from(!self.steps.is_empty()), WorkloadOp::request_count)
    }

    /// Returns the auxiliary client's role; `None` for a main client.
    pub fn role(&self) -> Option<Role> {
        self.op.as_ref().map(WorkloadOp::role)
    }

    /// Returns the auxiliary workload's checker and the object. Entries in different groups share
    /// no keys.
    pub fn key_group(&self) -> (Option<&'static str>, usize) {
        // Typed clients use the keys of the main clients.
        let named = NamedWorkload::of(self).filter(|it| *it != NamedWorkload::TypedClients);
        let named = named.map(NamedWorkload::oracle);
        (named.or(self.role().map(Role::oracle)), self.object)
    }

    /// Returns the entry with its values padded by `size` bytes. Appends are left unchanged,
    /// because texts grow.
    pub fn with_values_of(mut self, size: usize) -> DecisionRecord {
        let step = |step: &str| {
            let word = |word| padded(word, size).unwrap_or_else(|| String::from(word));
            match step.trim_start().starts_with("append") {
                true => step.to_owned(),
                false => step.split(' ').map(word).collect::<Vec<_>>().join(" "),
            }
        };
        self.steps = self.steps.split(';').map(step).collect::<Vec<_>>().join(";");
        self
    }

    /// Parses the entry's request.
    ///
    /// # Errors
    /// A step is invalid.
    pub fn request(&self) -> Result<Request, String> {
        let steps = unsqueezed(&self.steps);
        let steps: Vec<Step> =
            steps.split(';').map(|step| parse_action(step.trim())).collect::<Result<_, _>>()?;
        Ok(Request { steps, shape: self.shape })
    }
}

impl fmt::Display for DecisionRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = self.role().map_or("client".to_owned(), |role| role.to_string());
        let client = self.client;
        let node = node_name(self.node);
        match self.op.as_ref() {
            _ if self.is_connect() => write!(formatter, "{role} {client} connects to {node}"),
            None => {
                let commands = self.split_commands().map_or(&*self.steps, |(_, commands)| commands);
                write!(formatter, "{role} {client} sends to {node}: {commands}")
            }
            Some(op) => write!(formatter, "{role} {client} sends to {node}: {op}"),
        }
    }
}

/// Sets the padding of a client value such as `c1n4.` or `c1n4_{4}.`. Returns `None` for other
/// words.
fn padded(word: &str, size: usize) -> Option<String> {
    let (value, rest) = word.split_once('.')?;
    let name = value.split('_').next()?;
    let is_name = name.starts_with('c') && name.contains('n');
    let padding = if size == 0 { String::new() } else { format!("_{{{size}}}") };
    is_name.then(|| format!("{name}{padding}.{rest}"))
}

/// Run-length encodes padding: `c1n4____.` becomes `c1n4_{4}.`.
fn squeezed(text: &str) -> String {
    let mut squeezed = String::new();
    let mut rest = text;
    while let Some(begin) = rest.find('_') {
        let count = rest[begin..].bytes().take_while(|byte| *byte == b'_').count();
        let _ = write!(squeezed, "{}_{{{count}}}", &rest[..begin]);
        rest = &rest[begin + count..];
    }
    squeezed + rest
}

fn unsqueezed(text: &str) -> String {
    let mut parts = text.split("_{");
    let mut whole = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (count, rest) = part.split_once('}').unwrap_or(("1", part));
        whole += &"_".repeat(count.parse().unwrap_or(1));
        whole += rest;
    }
    whole
}

impl Repro {
    /// Formats the repro file; see the module documentation.
    pub fn print(&self) -> String {
        let mut plan = serde_json::to_value(&self.plan).expect("a plan is plain data");
        if let Value::Object(fields) = &mut plan {
            fields.remove("faults");
        }
        let faults = self.plan.faults.iter().map(|planned| {
            let fault = serde_json::to_value(&planned.fault).expect("a fault is plain data");
            let at = serde_json::to_value(planned.at).expect("a time is plain data");
            in_seconds(
                json!({ "at": at, "fault": fault, "says": self.plan.describe(&planned.fault) }),
            )
        });
        let head = json!({
            "format": FORMAT,
            "oracle": self.oracle,
            "says": self.says,
            "seed": self.plan.seed,
            "commit": self.commit,
            "planted": self.planted,
            "hash": self.hash,
            "until": self.until,
        });
        let mut text = String::from("{\n");
        for (name, value) in in_seconds(head).as_object().into_iter().flatten() {
            let _ = writeln!(text, " {}: {value},", json!(name));
        }
        let plan = in_seconds(plan).to_string().replace(",\"trigger ", ",\n  \"trigger ");
        let _ = writeln!(text, " \"plan\": {plan},");
        let _ = writeln!(text, " \"faults\": {},", lines(faults));
        let line = |record| serde_json::to_string(record).expect("a request is plain data");
        let requests = self.requests.as_ref().map(|requests| lines(requests.iter().map(line)));
        let requests = requests.as_deref().unwrap_or("null");
        let _ = write!(text, " \"requests\": {requests}\n}}\n");
        text
    }

    /// Parses a repro file.
    ///
    /// # Errors
    /// The text is invalid or has another format version.
    pub fn parse(text: &str) -> Result<Repro, String> {
        /// The requests can be numerous, so they are deserialized directly.
        #[derive(Deserialize)]
        struct File {
            requests: Option<Vec<DecisionRecord>>,
            #[serde(flatten)]
            rest: Value,
        }
        let File { requests, rest } =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        let file = from_seconds(rest);
        if file["format"] != json!(FORMAT) {
            return Err(format!(
                "format {} is not supported; this build reads format {FORMAT}",
                file["format"]
            ));
        }
        let mut plan = file["plan"].clone();
        plan["faults"] = json!([]);
        let mut plan: Plan = read("plan", plan)?;
        for line in file["faults"].as_array().into_iter().flatten() {
            let fault: Fault = read("faults", line["fault"].clone())?;
            plan.faults.push(Planned { at: read("faults", line["at"].clone())?, fault });
        }
        Ok(Repro {
            oracle: read("oracle", file["oracle"].clone())?,
            says: read("says", file["says"].clone())?,
            commit: read("commit", file["commit"].clone())?,
            planted: read("planted", file["planted"].clone())?,
            hash: read("hash", file["hash"].clone())?,
            plan,
            requests,
            until: read("until", file["until"].clone())?,
        })
    }
}

fn read<T: for<'de> Deserialize<'de>>(what: &str, value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| format!("`{what}`: {error}"))
}

fn lines(values: impl Iterator<Item: fmt::Display>) -> String {
    let lines: Vec<String> = values.map(|value| format!("\n  {value}")).collect();
    if lines.is_empty() { "[]".to_owned() } else { format!("[{}\n ]", lines.join(",")) }
}

/// Makes durations readable: `{"secs":1,"nanos":250000000}` becomes `"1.250000000s"`.
fn in_seconds(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let number = |name: &str| fields.get(name).and_then(Value::as_u64);
            if let (2, Some(secs), Some(nanos)) = (fields.len(), number("secs"), number("nanos")) {
                return json!(format!("{secs}.{nanos:09}s"));
            }
            fields.into_iter().map(|(name, value)| (name, in_seconds(value))).collect()
        }
        Value::Array(values) => values.into_iter().map(in_seconds).collect(),
        other => other,
    }
}

fn from_seconds(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, from_seconds(value))).collect()
        }
        Value::Array(values) => values.into_iter().map(from_seconds).collect(),
        Value::String(text) => seconds(&text).unwrap_or(Value::String(text)),
        other => other,
    }
}

/// Parses a duration: digits, a point, exactly nine digits and an `s`.
fn seconds(text: &str) -> Option<Value> {
    let (secs, nanos) = text.strip_suffix('s')?.split_once('.')?;
    let nanos = Some(nanos).filter(|nanos| nanos.len() == 9)?.parse::<u32>().ok()?;
    Some(json!({ "secs": secs.parse::<u64>().ok()?, "nanos": nanos }))
}

/// Returns true if this checker reports that clients were not served. Such a failure needs clients
/// that keep generating requests, so it cannot be replayed from its decision log.
pub fn is_liveness_oracle(oracle: &str) -> bool {
    matches!(oracle, "promises" | "silence" | "work")
}

/// Returns true if a fault names a node that a cluster of `node_count` nodes does not have.
pub fn refers_to_missing_node(fault: &Fault, node_count: usize) -> bool {
    let names_node = |name: &str| {
        ["node", "left", "right", "outbound", "inbound", "bridge", "from", "to"].contains(&name)
    };
    fn walk(value: &Value, is_node: bool, names_node: &impl Fn(&str) -> bool, count: u64) -> bool {
        match value {
            Value::Object(fields) => fields.iter().any(|(name, value)| {
                let lists_nodes = ["halves", "pair", "order", "voters"].contains(&name.as_str());
                walk(value, names_node(name) || lists_nodes, names_node, count)
            }),
            Value::Array(values) => {
                values.iter().any(|value| walk(value, is_node, names_node, count))
            }
            Value::Number(number) => is_node && number.as_u64().is_some_and(|node| node >= count),
            _ => false,
        }
    }
    let value = serde_json::to_value(fault).expect("a fault is plain data");
    walk(&value, false, &names_node, node_count as u64)
}
