//! Tests of upgrades from the earlier releases. `.ci/upgrades` builds their binaries, and names them
//! in `EVENKEEL_RELEASE_5f948c8` and so on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::backup_keyspaces::exits_with;
use crate::binary::{Process, command_of, signal, to_result};
use crate::cluster::{Cluster, LONG_REQUEST_TIMEOUT, wait_until};
use crate::programs::skipped;
use crate::resp::{Reply, Resp};

mod cluster_version;
mod data_set;
mod latest_release;
mod stored_cluster;
mod stored_data;

/// The earlier releases, oldest first.
const RELEASES: [Release; 6] = [
    Release { commit: "5f948c8", version: 1 },
    Release { commit: "4ca2ccd", version: 2 },
    Release { commit: "e0ac0c43", version: 3 },
    Release { commit: "fbc07fe0", version: 4 },
    Release { commit: "51a56b8f", version: 5 },
    Release { commit: "5a1e565e", version: 6 },
];
const LATEST: Release = RELEASES[RELEASES.len() - 1];

#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    /// The highest cluster version that it supports.
    version: usize,
}

impl Release {
    fn binary(self) -> Option<PathBuf> {
        let commit = self.commit;
        let path = std::env::var_os(format!("EVENKEEL_RELEASE_{commit}"));
        if path.is_none() {
            skipped("the upgrade tests", &format!("`.ci/upgrades` builds release {commit}"));
        }
        path.map(PathBuf::from)
    }
}

/// Stops a node with SIGTERM.
fn stop(cluster: &Cluster, node: u16) {
    if let Some(process_id) = cluster.node_process_id(node) {
        signal(process_id, "TERM");
        wait_until("the node has exited", || cluster.node_process_id(node).is_none());
    }
}

fn launch(cluster: &Cluster, node: u16, binary: &Path) -> Process {
    let log = cluster.config_of(node).with_file_name("log");
    let mut command = command_of(binary);
    command.arg("serve").arg("--config").arg(cluster.config_of(node)).envs([LONG_REQUEST_TIMEOUT]);
    command.stdin(Stdio::null()).stderr(fs::File::options().append(true).open(log).unwrap());
    Process::spawn(&mut command)
}

/// Stops a node, starts `binary` in its place, and waits until it serves writes.
pub(crate) fn restart(cluster: &Cluster, node: u16, binary: &Path) -> Process {
    stop(cluster, node);
    let process = launch(cluster, node, binary);
    // Enough keys to reach most shards.
    let set = |number| vec![b"SET".to_vec(), format!("alive:{number}").into_bytes(), b"1".to_vec()];
    let writes: Vec<_> = (0..256).map(set).collect();
    wait_until("the node serves writes", || {
        let replies = Resp::connect(cluster.port_of(node)).and_then(|mut it| it.pipeline(&writes));
        replies.is_ok_and(|replies| replies.iter().all(|reply| matches!(reply, Reply::Simple(_))))
    });
    process
}

fn expect_exit(code: i32, mut command: Command) -> String {
    exits_with(code, to_result(command.output().unwrap()))
}
