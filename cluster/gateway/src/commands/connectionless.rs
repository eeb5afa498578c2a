//! Runs Redis commands for a caller that has no RESP connection, with the checks of one.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use evenkeel_node::command::{BlockingPop, REPLY_SIZE_MAX};
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, yield_now};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::reply::{Protocol, Reply};
use evenkeel_wire::table::{FLAG_BLOCKING, FLAG_READONLY, Spec};

use super::registry::{Parsed, Registry};
use super::{CommandContext, Outcome, access, scripts, traffic};
use crate::api::{Call, Caller, Operation, Result};
use crate::metrics::requests::Class;
use crate::replies::encode;
use crate::security::Access;
use crate::session::Session;

thread_local! {
    static REGISTRY: Rc<Registry<Node>> = Rc::new(Registry::new(true));
}

impl Caller {
    /// Runs the commands one after another, and returns their replies in RESP2.
    pub(crate) fn run_commands(
        &self,
        keyspace: &str,
        commands: Vec<Vec<Bytes>>,
    ) -> impl Future<Output = Result<Vec<Bytes>>> + Send {
        let only_reads = REGISTRY.with(|registry| {
            commands
                .iter()
                .all(|it| registry.find(&Arguments::from_bytes(it)).spec.has(FLAG_READONLY))
        });
        let class = if only_reads { Class::Read } else { Class::Write };
        self.call(Operation { name: "commands", class }, async move |call| {
            call.authorize(Access::Visible(call.keyspace(keyspace)?))?;
            let mut replies = Vec::new();
            let mut size = 0;
            let mut reservation = call.reservation();
            for words in &commands {
                let mut output = BytesMut::new();
                let result = match size <= REPLY_SIZE_MAX {
                    true => call.run_command(keyspace, words, &mut output).await,
                    false => Err(format!(
                        "ERR not run, because the earlier replies exceed {REPLY_SIZE_MAX} bytes"
                    )),
                };
                if let Err(text) = result {
                    Reply::error(text).encode(Protocol::Resp2, &mut output);
                }
                size += output.len();
                reservation.add(output.len());
                replies.push(output.freeze());
                yield_now().await;
            }
            Ok(replies)
        })
    }
}

impl Call {
    /// An error is the text of the reply to a command that has not started.
    async fn run_command(
        &self,
        keyspace: &str,
        words: &[Bytes],
        output: &mut BytesMut,
    ) -> std::result::Result<(), String> {
        let shared = self.shared();
        let registry = &REGISTRY.with(Rc::clone);
        let started_us = clock::monotonic_us();

        let client = &Rc::new(self.as_client().map_err(|it| access::error_text(&it))?);
        let keyspace = self.keyspace(keyspace).map_err(|it| format!("ERR {}", it.message))?;
        let arguments = &Arguments::from_bytes(words);
        let size_max = shared.limits().bulk_size_max;
        let row = registry.find(arguments);
        let parsed = &row.parse(arguments);

        if words.iter().any(|it| size_max < it.len()) {
            return Err(format!("ERR an argument has more than {size_max} bytes"));
        } else if needs_connection(&row.spec, parsed) {
            return Err("ERR this command waits or depends on the state of a connection, so it needs a Redis client".to_owned());
        }
        access::check(shared, client, keyspace, (row, parsed), arguments)
            .map_err(|it| access::error_text(&it))?;
        traffic::observe(shared, client, keyspace, (row, parsed), arguments);

        let mut reservation = self.reservation();
        let size = parsed.reply_size(row, &shared.service, keyspace);
        reservation
            .grow(size.min(REPLY_SIZE_MAX))
            .await
            .map_err(|it| format!("TRYAGAIN {}", it.message))?;
        if let Some(digests) = scripts::missing(shared, client, &row.spec, arguments) {
            scripts::fetch(shared, client, &digests).await;
        }

        let session = &mut Session { keyspace, order: self.order(), ..Session::default() };
        let mut write =
            |reply: Reply| encode(&reply, Protocol::Resp2, shared.reply_size_max(), output);
        match parsed.run(&mut CommandContext {
            shared,
            registry,
            client,
            session,
            arguments,
            exec: None,
        }) {
            Outcome::Reply(reply) => write(reply),
            Outcome::Pending { reply, .. } | Outcome::Hold(reply) => write(reply.await),
            Outcome::Encoded(bytes) => output.extend_from_slice(&bytes),
            Outcome::Nothing => write(Reply::Null),
        }

        let counters = &shared.metrics.commands[row.number];
        let duration_us = clock::monotonic_us() - started_us;
        counters.calls.add(1);
        counters.duration_us.add(duration_us);
        if shared.is_slow(duration_us) {
            self.set_argument(row.spec.name.into());
        }
        Ok(())
    }
}

fn needs_connection(spec: &Spec, parsed: &Parsed<'_, Node>) -> bool {
    match (parsed, spec.name) {
        (Parsed::Data(it), _) => {
            BlockingPop::new(it).is_some() || it.may_await_fill() || it.database().is_some()
        }
        (Parsed::Invalid(_), _)
        | (_, "ping" | "echo" | "client|list" | "client|kill" | "client|unblock") => false,
        (_, "asking" | "consistency" | "monitor" | "readonly" | "readwrite") => true,
        (_, name) => {
            matches!(spec.group, "connection" | "transactions")
                || spec.has(FLAG_BLOCKING)
                || name.starts_with("client|")
                || name.ends_with("subscribe")
        }
    }
}
