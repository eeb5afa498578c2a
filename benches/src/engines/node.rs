//! An Evenkeel node accessed over its socket. Its results include protocol and consensus overhead.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::DEPTH;
use crate::error::BenchError;
use crate::load::{Operation, Verb};
use crate::talk::{Reply, Talk};
use crate::target::{Kind, ServerArguments, Target};
use crate::workload;

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Node {
    target: Target,
    talk: Talk,
    data_dir: PathBuf,
}

impl Node {
    pub(super) fn start(server: &ServerArguments) -> Result<Node, BenchError> {
        let mut server = server.clone();
        server.settings.push("storage.compression=none".to_owned());
        let target = Target::start(Kind::Node, 0, &server)?;
        let talk = Talk::open(target.place.addresses[0], REPLY_TIMEOUT).map_err(unresponsive)?;
        let data_dir = target.cluster_dir();
        Ok(Node { target, talk, data_dir })
    }

    /// Sends one pipeline with a request for each key. Returns the number of non-null replies.
    fn ask(&mut self, verb: Verb, keys: &[u64], value: &[u8]) -> Result<usize, BenchError> {
        let mut commands = Vec::new();
        for &key in keys {
            workload::encode(Operation { verb, key }, value, &mut commands);
        }
        self.talk.send(&commands).map_err(unresponsive)?;
        let mut found = 0;
        for _ in keys {
            match self.talk.reply().map_err(unresponsive)? {
                Reply::Refused(reason) => {
                    return Err(BenchError::server("the node returned an error", reason));
                }
                Reply::Missing => (),
                Reply::Done | Reply::Bulk(_) | Reply::Number(_) => found += 1,
            }
        }
        Ok(found)
    }
}

impl super::Engine for Node {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        self.ask(Verb::Set, keys, value).map(|_| ())
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        keys.chunks(DEPTH).map(|keys| self.ask(Verb::Get, keys, &[])).sum()
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    fn process(&self) -> u32 {
        self.target.place.processes[0]
    }
}

fn unresponsive(error: std::io::Error) -> BenchError {
    BenchError::server("the node is not responding", error)
}
