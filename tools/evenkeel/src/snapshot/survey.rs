//! What `snapshot create` must know of a cluster to say whether its backup is complete and protected.

use evenkeel_gateway::backup::missing_databases;
use evenkeel_node::api::Mode;

use super::arguments::CreateArguments;
use crate::connection::Connection;
use crate::connection::replies::Info;
use crate::failure::{Exit, Failure};
use crate::listing::{self, Keyspace};
use crate::output::abridged;

/// The cluster at the start of a backup.
pub(super) struct Survey {
    keyspaces: Vec<Keyspace>,
    /// The name of database 0 of the Redis port.
    first_database: String,
}

impl Survey {
    /// Fails if the backup would expose encrypted data.
    pub(super) async fn take(arguments: &CreateArguments) -> Result<Survey, Failure> {
        let cluster = &arguments.target;
        let mut connection = cluster.client.connect(cluster.timeout()).await?;
        if arguments.backup_key_file.is_none() && !arguments.unencrypted {
            refuse_if_encrypted(&mut connection).await?;
        }

        let first_database = listing::initial(&mut connection).await?.name;
        Ok(Survey { keyspaces: listing::fetch(&mut connection).await?, first_database })
    }

    /// Fails if a keyspace with keys in the backup is not among `later`. Its name may then have led to its successor.
    pub(super) fn check_none_dropped(&self, later: &[Keyspace]) -> Result<(), String> {
        let is_dropped = |it: &&Keyspace| later.iter().all(|other| other.id != it.id);
        match self.keyspaces.iter().filter(|it| is_durable(it)).find(is_dropped) {
            Some(dropped) => Err(format!("the keyspace `{}` was dropped", dropped.name)),
            None => Ok(()),
        }
    }

    /// Returns the line of the summary that names the keyspaces whose keys are left out.
    pub(super) fn describe_caches(&self) -> String {
        match &Vec::from_iter(self.in_memory())[..] {
            [] => String::new(),
            names => format!("without the keys of the caches in memory: {}\n", abridged(names)),
        }
    }

    /// Returns which databases of Redis clients the backup lacks, if any.
    pub(super) fn missing_databases(&self) -> Option<String> {
        missing_databases(&self.first_database, self.in_memory())
    }

    fn in_memory(&self) -> impl Iterator<Item = &str> {
        self.keyspaces.iter().filter(|it| !is_durable(it)).map(|it| it.name.as_str())
    }
}

fn is_durable(keyspace: &Keyspace) -> bool {
    keyspace.replication.parse().is_ok_and(Mode::is_durable)
}

async fn refuse_if_encrypted(connection: &mut Connection) -> Result<(), Failure> {
    const HINT: &str =
        "Pass --backup-key-file with a key from `evenkeel key new`, or --unencrypted.";
    let reply = connection.call(&[b"INFO", b"all"]).await;
    let reply = reply.map_err(|failure| match failure.denial {
        Some(evenkeel_client::Denial::Forbidden) => failure.hint(HINT),
        _ => failure,
    })?;

    if Info::of(reply)?.number("log_encrypted") == 1 {
        let message = "the node is encrypted, and this backup would not be";
        return Err(Failure::new(Exit::Usage, message).hint(HINT));
    }
    Ok(())
}
