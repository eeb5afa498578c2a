//! Celery, RQ, BullMQ and Django Channels with default settings on `up --keyspace shared`. Their
//! keys have no hash tags, so their scripts and transactions span shards.

use std::process::Command;

use crate::binary::TempDir;
use crate::cluster::Cluster;
use crate::programs::{node_js, output_of, python_program};

/// Runs a script with the client ports of three nodes as its last arguments.
#[track_caller]
fn run_on_shared(script: &mut Command) {
    let temp = TempDir::new();
    let arguments = ["--keyspace", "shared", "--set", "cluster.shards=4"];
    let cluster = Cluster::start_with(&temp.path, 3, &arguments);
    script.args([1, 2, 3].map(|node| cluster.port_of(node).to_string()));
    assert!(output_of(script).ends_with("all passed\n"));
}

#[test]
#[ignore = "ci"]
fn celery_runs_every_job_once() {
    let Some(python) = python_program("python") else { return };
    run_on_shared(Command::new(python).args(["clients/celery_jobs.py", "30"]));
}

#[test]
#[ignore = "ci"]
fn rq_runs_dependent_failing_and_scheduled_jobs() {
    let Some(python) = python_program("python") else { return };
    run_on_shared(Command::new(python).arg("clients/rq_jobs.py"));
}

#[test]
#[ignore = "ci"]
fn bullmq_completes_every_job() {
    let Some(mut node_js) = node_js() else { return };
    run_on_shared(node_js.args(["clients/bullmq_jobs.cjs", "jobs", "30"]));
}

#[test]
#[ignore = "ci"]
fn django_channels_sends_to_channels_and_groups_and_flushes() {
    let Some(python) = python_program("python") else { return };
    run_on_shared(Command::new(python).arg("clients/django_channels.py"));
}
