//! A RESP3 connection that keeps the push messages, which the production client discards.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::{self, Limits, Reply};
use evenkeel_wire::resp;

use crate::environment::fault::NodeIndex;
use crate::reports::commands::Recorder;
use crate::simulation::World;

pub(crate) struct PushSession {
    /// Tells the connection from the client's others.
    pub(super) opened_ns: u64,
    /// The push messages that arrived before the latest reply.
    pub(super) pushes: Vec<Vec<Reply>>,
    reader: TcpReader,
    writer: TcpWriter,
    input: BytesMut,
    limit: Duration,
    recorder: Recorder,
}

impl PushSession {
    /// Returns `None` unless all commands of the greeting succeed.
    pub(super) async fn connect(
        world: &World,
        node: NodeIndex,
        greeting: &[String],
    ) -> Option<PushSession> {
        PushSession::connect_to(world, (node, World::client_address(node)), greeting).await
    }

    pub(super) async fn connect_to(
        world: &World,
        (node, address): (NodeIndex, SocketAddr),
        greeting: &[String],
    ) -> Option<PushSession> {
        let limit = world.patience();
        let opened_ns = simulated::now_ns();
        let stream = runtime::timeout(limit, TcpStream::connect(address)).await;
        let (reader, writer) = stream.ok()?.ok()?.into_split();
        let (pushes, input) = Default::default();
        let mut session = PushSession {
            opened_ns,
            pushes,
            reader,
            writer,
            input,
            limit,
            recorder: Recorder::new(node),
        };
        // `SUBSCRIBE` has no reply of its own.
        session.exchange(&format!("HELLO 3\n{}\nPING", greeting.join("\n")), 1).await?;
        while session.exchange("", 1).await?.into_result().ok()? != Reply::simple("PONG") {}
        session.pushes.clear();
        Some(session)
    }

    /// Sends lines with inline commands, reads `count` replies and returns the last.
    pub(super) async fn ask(&mut self, lines: &str, count: usize) -> Option<Reply> {
        let sent = self.recorder.begin(lines.lines().map(|line| line.split(' ')));
        let reply = self.exchange(lines, count).await?;
        self.recorder.end(sent, std::slice::from_ref(&reply));
        Some(reply)
    }

    /// Sends lines with inline commands, and returns a reply for each.
    pub(super) async fn ask_each(&mut self, lines: &str) -> Option<Vec<Reply>> {
        let sent = self.recorder.begin(lines.lines().map(|line| line.split(' ')));
        let mut replies = vec![self.exchange(lines, 1).await?];
        for _ in lines.lines().skip(1) {
            replies.push(runtime::timeout(self.limit, self.receive()).await.ok()??);
        }
        self.recorder.end(sent, &replies);
        Some(replies)
    }

    /// Sends a command that is too large to be inline, or to be recorded.
    pub(super) async fn ask_large(&mut self, arguments: &[&[u8]]) -> Option<Reply> {
        let mut command = Vec::new();
        resp::write_command(arguments, &mut command);
        runtime::timeout(self.limit, self.writer.write_all(&command)).await.ok()?.ok()?;
        runtime::timeout(self.limit, self.receive()).await.ok()?
    }

    /// Sends commands in a transaction if `form` is `multi`, and one whose key comes first in a script if it is
    /// `script`. Returns the last command's own reply, or the error of the whole.
    pub(super) async fn ask_as(&mut self, form: &str, lines: &str) -> Option<Reply> {
        let count = lines.lines().count();
        match (form, lines.split_once(' ')) {
            ("multi", _) => match self.ask(&format!("MULTI\n{lines}\nEXEC"), count + 2).await? {
                Reply::Array(mut replies) => replies.pop(),
                other => Some(other),
            },
            ("script", Some((verb, arguments))) if count == 1 => {
                let eval = if verb == "GET" { "EVAL_RO" } else { "EVAL" };
                self.ask(&format!("{eval} \"return redis.call('{verb}', KEYS[1], unpack(ARGV))\" 1 {arguments}"), 1).await
            }
            _ => self.ask(lines, count).await,
        }
    }

    /// Returns the keyspace that was last selected by a command of its own.
    pub(super) fn keyspace(&self) -> u8 {
        self.recorder.keyspace()
    }

    pub(super) fn node(&self) -> NodeIndex {
        self.recorder.node()
    }

    async fn exchange(&mut self, lines: &str, count: usize) -> Option<Reply> {
        let limit = self.limit;
        let exchange = async {
            self.writer.write_all(format!("{lines}\n").as_bytes()).await.ok()?;
            for _ in 1..count {
                self.receive().await?;
            }
            self.receive().await
        };
        runtime::timeout(limit, exchange).await.ok()?
    }

    /// Sends a command, ends the input, and returns the reply.
    pub(super) async fn send_and_close(mut self, line: &str) -> Option<Reply> {
        self.writer.write_all(format!("{line}\n").as_bytes()).await.ok()?;
        self.writer.shutdown().await.ok()?;
        runtime::timeout(self.limit, self.receive()).await.ok()?
    }

    pub(super) fn with_timeout(&mut self, limit: Duration) -> &mut PushSession {
        self.limit = limit;
        self
    }

    async fn receive(&mut self) -> Option<Reply> {
        let limits = Limits { bulk_size_max: usize::MAX, ..Limits::default() };
        loop {
            let Some((reply, size)) = reply::decode(&self.input, &limits).ok()? else {
                self.input.reserve(4096);
                self.reader.read(&mut self.input).await.ok().filter(|size| *size != 0)?;
                continue;
            };
            self.input.advance(size);
            let Reply::Push(parts) = reply else { return Some(reply) };
            self.pushes.push(parts);
        }
    }
}

/// Reads the reply to a `GET` of a number. An absent key is 0.
pub(super) fn number_of(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Null => Some(0),
        Reply::Bulk(text) => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}
