//! One client's connection: the real client, given up at the first trouble.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_client::{Client, ClientError, Options};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::{Protocol, Reply};

use crate::checkers::history::{EntryId, Outcome};
use crate::workloads::requests::{Command, Say};

/// A connection, until something goes wrong with it.
pub struct Session {
    client: Client,
    limit: Duration,
    /// What it is told may be so old.
    pub(super) staleness: Duration,
    /// What was asked last.
    pub(super) last: Option<EntryId>,
}

impl Session {
    /// Every other client speaks RESP3.
    pub async fn connect(address: SocketAddr, limit: Duration) -> Option<Session> {
        let protocol =
            if runtime::random_u64() & 1 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
        let options = Options { connect_timeout: limit, reply_timeout: limit, protocol };
        let client = Client::connect_with(address, options).await.ok()?;
        Some(Session { client, limit, staleness: Duration::ZERO, last: None })
    }

    /// The same, answered by replicas from now on, which may be so much behind.
    pub async fn reading_replicas(mut self, staleness: Duration) -> Option<Session> {
        let replies = self.exchange(&[vec![b"READONLY".to_vec()]]).await.ok()?;
        (replies == [Reply::OK]).then_some(Session { staleness, ..self })
    }

    /// Sends all commands at once and waits for all replies.
    ///
    /// # Errors
    /// What the client says about the outcome; the session is over.
    pub async fn exchange(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Outcome> {
        for command in commands {
            self.client.send(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        self.hear(commands.len()).await
    }

    /// Queues what `speak` says; returns how many commands that were.
    pub(super) fn say(&mut self, speak: impl FnOnce(Say<'_>)) -> usize {
        let mut count = 0;
        speak(&mut |words| {
            self.client.send(words);
            count += 1;
        });
        count
    }

    /// Sends what is queued, and waits for so many replies.
    pub(super) async fn hear(&mut self, count: usize) -> Result<Vec<Reply>, Outcome> {
        let course = async {
            self.client.flush().await?;
            receive(&mut self.client, count).await
        };
        read(runtime::timeout(self.limit, course).await)
    }

    /// The same, with a pause before each command but the first; no reply is read before all have been sent.
    ///
    /// # Errors
    /// As `exchange`.
    pub async fn exchange_slowly(
        &mut self,
        commands: &[Command],
        pause: Duration,
    ) -> Result<Vec<Reply>, Outcome> {
        let client = &mut self.client;
        let course = async {
            for (index, command) in commands.iter().enumerate() {
                if 0 < index {
                    runtime::sleep(pause).await;
                }
                client.send(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
                client.flush().await?;
            }
            receive(client, commands.len()).await
        };
        read(runtime::timeout(self.limit, course).await)
    }
}

async fn receive(client: &mut Client, count: usize) -> Result<Vec<Reply>, ClientError> {
    let mut replies = Vec::with_capacity(count);
    for _ in 0..count {
        replies.push(client.receive().await?);
    }
    Ok(replies)
}

fn read(
    replies: Result<Result<Vec<Reply>, ClientError>, runtime::Elapsed>,
) -> Result<Vec<Reply>, Outcome> {
    match replies {
        Ok(Ok(replies)) => Ok(replies),
        Ok(Err(error)) if error.is_outcome_unknown() => Err(Outcome::Unknown(error.to_string())),
        Ok(Err(error)) => Err(Outcome::Refused(error.to_string())),
        Err(_) => Err(Outcome::Unknown("no answer in time".to_owned())),
    }
}
