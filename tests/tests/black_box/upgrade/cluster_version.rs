//! `evenkeel cluster upgrade`.

use serde_json::Value;

use crate::backup_keyspaces::exits_with;
use crate::binary::{CommandResult, TempDir, run};
use crate::cluster::{Cluster, first_success};

pub(super) fn cli(cluster: &Cluster, words: &str) -> CommandResult {
    run(&Vec::from_iter(format!("{words} --address 127.0.0.1:{}", cluster.port).split(' ')))
}

pub(super) fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&first_success(|| cli(cluster, "status --output json"))).unwrap()
}

pub(super) fn has_newest_version(cluster: &Cluster) -> bool {
    let status = status(cluster);
    let is_newest = status["cluster_version"] == status["nodes"][0]["cluster_version_supported"];
    assert_eq!(status["upgrade_to"].is_null(), is_newest, "{status}");
    is_newest
}

#[test]
#[ignore = "ci"]
fn a_new_cluster_has_the_newest_version() {
    let temp = TempDir::new();
    let cluster = Cluster::start(&temp.path, 1);
    assert!(has_newest_version(&cluster));
    assert!(exits_with(0, cli(&cluster, "cluster upgrade")).contains("is already"));
}
