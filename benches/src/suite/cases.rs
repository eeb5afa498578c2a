//! The cases of the suite.

use crate::report::Report;

/// One row of the suite's table. Targets and loads are in the syntax of `compare`.
pub(super) struct Case {
    /// The name for `--case` and for the report files.
    pub name: &'static str,
    pub title: &'static str,
    pub target: &'static str,
    /// A setting of the current build. The older build may not know it, and runs without.
    pub setting: Option<&'static str>,
    pub load: &'static str,
    pub measure: Measure,
    pub baseline: Baseline,
}

#[derive(Clone, Copy)]
pub(super) enum Measure {
    Rate,
    /// Elapsed time per operation.
    Time,
    /// The servers' CPU time per operation.
    Cpu,
}

#[derive(Clone, Copy)]
pub(super) enum Baseline {
    /// This target, with the better of Valkey and Redis.
    Redis(&'static str),
    Etcd,
    /// The same load on a Paxos keyspace.
    Paxos,
    /// The same pipeline with only `SET`s.
    OnlySets,
    /// The same load with the usual memory budget, while the case has a small one.
    InMemory,
}

const DURABLE: Case = Case {
    name: "durable",
    title: "One node, durable `SET`",
    target: "node",
    setting: None,
    load: "--mix set",
    measure: Measure::Rate,
    baseline: Baseline::Redis("redis-durable"),
};
const MEMORY: Case = Case {
    name: "memory-set",
    title: "One node, `SET` in memory, pipeline 16",
    target: "cache",
    setting: None,
    load: "--mix set --pipeline 16",
    measure: Measure::Cpu,
    baseline: Baseline::Redis("redis"),
};
const PUTS: Case = Case {
    name: "puts-resp",
    title: "Three nodes, durable puts over RESP",
    target: "cluster",
    setting: None,
    load: "--mix set --connections 100 --value-size 256",
    measure: Measure::Rate,
    baseline: Baseline::Etcd,
};
const MIXED: Case = Case {
    name: "set-get",
    title: "Three nodes, a pipeline of `SET`+`GET`",
    target: "cluster",
    setting: None,
    load: "--mix set+get --connections 1 --pipeline 1000",
    measure: Measure::Time,
    baseline: Baseline::OnlySets,
};
const MULTI_MASTER: Case = Case {
    name: "multi-master",
    title: "Multi-master `SET` at `quorum`",
    target: "cluster-multi-master",
    setting: None,
    load: "--mix set",
    measure: Measure::Cpu,
    baseline: Baseline::Paxos,
};
const SHARED: Case = Case {
    name: "shared-set",
    title: "Distributed cache, `SET`, pipeline 16",
    target: "cluster-shared",
    setting: None,
    load: "--mix set --pipeline 16",
    measure: Measure::Rate,
    baseline: Baseline::Redis("redis-replicated"),
};

pub(super) const ALL: &[Case] = &[
    MEMORY,
    Case {
        name: "memory-get",
        title: "One node, `GET` in memory, pipeline 16",
        load: "--mix get --pipeline 16",
        ..MEMORY
    },
    DURABLE,
    Case {
        name: "durable-pipeline",
        title: "One node, durable `SET`, pipeline 16",
        load: "--mix set --pipeline 16",
        ..DURABLE
    },
    Case {
        name: "disk-get",
        title: "One node, `GET` from disk, pipeline 16",
        load: "--mix get --connections 4 --pipeline 16 --value-size 1000",
        baseline: Baseline::InMemory,
        ..DURABLE
    },
    PUTS,
    Case {
        name: "puts-grpc",
        title: "Three nodes, durable puts over gRPC",
        target: "cluster+grpc",
        ..PUTS
    },
    Case {
        name: "set-expire",
        title: "Three nodes, a pipeline of `SET`+`EXPIRE`",
        load: "--mix set+expire --connections 1 --pipeline 1000",
        ..MIXED
    },
    MIXED,
    Case {
        name: "set-get-by-key",
        title: "Three nodes, a pipeline of `SET`+`GET`, ordered by key",
        setting: Some("cluster.pipeline_order=key"),
        ..MIXED
    },
    MULTI_MASTER,
    Case {
        name: "multi-master-pipeline",
        title: "Multi-master `SET` at `quorum`, pipeline 16",
        load: "--mix set --pipeline 16",
        ..MULTI_MASTER
    },
    SHARED,
    Case {
        name: "shared-get",
        title: "Distributed cache, `GET`, pipeline 16",
        load: "--mix get --pipeline 16",
        ..SHARED
    },
    Case {
        name: "routed-set",
        title: "Distributed cache, `SET`, pipeline 16, cluster client",
        target: "cluster-shared+routed",
        ..SHARED
    },
    Case {
        name: "routed-get",
        title: "Distributed cache, `GET`, pipeline 16, cluster client",
        target: "cluster-shared+routed",
        load: "--mix get --pipeline 16",
        ..SHARED
    },
];

impl Measure {
    pub(super) fn of(self, report: &Report) -> f64 {
        match self {
            Measure::Rate => report.rate() / 1e3,
            Measure::Time => 1e6 / report.rate(),
            Measure::Cpu => report.cpu_us_per_operation(),
        }
    }

    pub(super) fn unit(self) -> &'static str {
        match self {
            Measure::Rate => "1,000 ops/s",
            Measure::Time => "µs/op",
            Measure::Cpu => "CPU µs/op",
        }
    }

    /// Returns a number that is lower for a better figure.
    pub(super) fn cost(self, figure: f64) -> f64 {
        if matches!(self, Measure::Rate) { -figure } else { figure }
    }
}
