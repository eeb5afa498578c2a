//! One client connection. It wraps the production client and is discarded after the first error.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_client::{Client, ClientError, Options};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::{Protocol, Reply};

use crate::checkers::history::{EntryId, Outcome};
use crate::workloads::requests::{Command, CommandSink};

/// A connection that is used until its first error.
pub struct Session {
    client: Client,
    limit: Duration,
    /// Staleness bound of reads on this connection.
    pub(super) staleness: Duration,
    /// The history entry of the last request.
    pub(super) last: Option<EntryId>,
    /// Set if `exchange` logs the commands for failure reports.
    #[cfg(madsim)]
    pub(crate) recorder: Option<crate::reports::commands::Recorder>,
}

impl Session {
    /// Connects with RESP2 or RESP3, chosen at random.
    pub async fn connect(address: SocketAddr, limit: Duration) -> Option<Session> {
        let protocol =
            if runtime::random_u64() & 1 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
        Session::connect_with(address, limit, protocol).await
    }

    pub(crate) async fn connect_with(
        address: SocketAddr,
        limit: Duration,
        protocol: Protocol,
    ) -> Option<Session> {
        let options = Options { connect_timeout: limit, reply_timeout: limit, protocol };
        let client = Client::connect_with(address, options).await.ok()?;
        Some(Session {
            client,
            limit,
            staleness: Duration::ZERO,
            last: None,
            #[cfg(madsim)]
            recorder: None,
        })
    }

    /// Switches the session to replica reads with this staleness bound.
    pub(crate) async fn reading_replicas(mut self, staleness: Duration) -> Option<Session> {
        let replies = self.exchange(&[vec![b"READONLY".to_vec()]]).await.ok()?;
        (replies == [Reply::OK]).then_some(Session { staleness, ..self })
    }

    /// Sends all commands at once and waits for all replies.
    ///
    /// # Errors
    /// The connection failed or timed out. The error is the outcome of the commands, and the
    /// session must be discarded.
    pub async fn exchange(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Outcome> {
        for command in commands {
            self.client.send(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        self.logged(commands, async |this| this.read_replies(commands.len()).await).await
    }

    async fn logged(
        &mut self,
        #[cfg_attr(
            not(madsim),
            expect(unused_variables, reason = "only a simulation records them")
        )]
        commands: &[Command],
        exchange: impl AsyncFnOnce(&mut Session) -> Result<Vec<Reply>, Outcome>,
    ) -> Result<Vec<Reply>, Outcome> {
        #[cfg(madsim)]
        if let Some(sent) = self.recorder.as_ref().map(|it| it.begin(commands)) {
            let replies = exchange(self).await?;
            self.recorder.iter_mut().for_each(|it| it.end(sent, &replies));
            return Ok(replies);
        }
        exchange(self).await
    }

    /// Queues the commands that `encode` produces and returns their number.
    pub(super) fn queue(&mut self, encode: impl FnOnce(CommandSink<'_>)) -> usize {
        let mut count = 0;
        encode(&mut |words| {
            self.client.send(words);
            count += 1;
        });
        count
    }

    /// Sends the queued commands and waits for `count` replies.
    pub(super) async fn read_replies(&mut self, count: usize) -> Result<Vec<Reply>, Outcome> {
        let body = async {
            self.client.flush().await?;
            receive(&mut self.client, count).await
        };
        read(runtime::timeout(self.limit, body).await)
    }

    /// Like `exchange`, but waits for `pause` between the commands. Returns the replies before a failure, each
    /// with the true times at which its command was sent and it was read.
    #[cfg(madsim)]
    pub(crate) async fn exchange_timed(
        &mut self,
        commands: &[Command],
        pause: Duration,
    ) -> Vec<(Reply, (u64, u64))> {
        use evenkeel_runtime::simulated::now_ns;
        let logged = self.recorder.as_ref().map(|recorder| recorder.begin(commands));
        let mut sent_ns = Vec::new();
        let mut replies = Vec::new();
        let mut spans = Vec::new();
        let body = async {
            for command in commands {
                if !sent_ns.is_empty() && !pause.is_zero() {
                    self.client.flush().await?;
                    runtime::sleep(pause).await;
                }
                self.client.send(&command.iter().map(Vec::as_slice).collect::<Vec<_>>());
                sent_ns.push(now_ns());
            }
            self.client.flush().await?;
            for sent_ns in sent_ns {
                replies.push(self.client.receive().await?);
                spans.push((sent_ns, now_ns()));
            }
            Ok::<(), ClientError>(())
        };
        let _shown_by_the_count =
            runtime::timeout(self.limit + pause * commands.len() as u32, body).await;
        if let Some((recorder, sent)) =
            self.recorder.as_mut().zip(logged).filter(|_| !replies.is_empty())
        {
            recorder.end(sent, &replies);
        }
        replies.into_iter().zip(spans).collect()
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
        Err(_) => Err(Outcome::Unknown("timed out waiting for a reply".to_owned())),
    }
}
