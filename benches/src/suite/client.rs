//! A connection that prepares a server of the suite, and fails on any error reply.

use std::time::Duration;

use super::Subject;
use crate::error::BenchError;
use crate::talk::{Reply, Talk};
use crate::{resp, target};

pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Client {
    talk: Talk,
    /// The start of an error message.
    failure: String,
}

impl Client {
    /// Selects the subject's keyspace, and waits until that accepts writes.
    pub(super) fn open(subject: &Subject) -> Result<Client, BenchError> {
        let place = &subject.target.place;
        let failure = format!("cannot fill {}", subject.name);
        let talk = Talk::open(place.addresses[0], REPLY_TIMEOUT)
            .map_err(|error| BenchError::server(&failure, error))?;
        let mut client = Client { talk, failure };
        target::wait_until(&format!("{} accepts writes", subject.name), || {
            client.execute(&[format!("SELECT {}", place.keyspace)]).is_ok()
                && client.execute(&["SET ready 1".to_owned()]).is_ok()
        })?;
        Ok(client)
    }

    /// Sends commands, whose words are separated by spaces, as one pipeline. Returns the last reply.
    pub(super) fn execute(&mut self, commands: &[String]) -> Result<Reply, BenchError> {
        let failed = |error| BenchError::server(&self.failure, error);
        let mut output = Vec::new();
        for command in commands {
            resp::command(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut output);
        }
        self.talk.send(&output).map_err(failed)?;
        let mut last = Reply::Missing;
        for _ in commands {
            last = self.talk.reply().map_err(failed)?;
            if let Reply::Refused(refusal) = last {
                return Err(BenchError::server(&self.failure, refusal));
            }
        }
        Ok(last)
    }
}
