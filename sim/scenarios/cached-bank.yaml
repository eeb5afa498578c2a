about: Transactions across cache shards leave no partial state when nodes fail in the commit.
nodes: 3
lasts: 20s
clients: 1
think: 200ms
objects: [register]
workloads: [cached-bank, stalls]
knobs: { shard_count: 4, link: { latency_us: 3000 } }
faults:
  - at: 3s
    on: primary-replica/commit-sent
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
  - at: 6s
    on: primary-replica/commit-sent
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
  - at: 9s
    on: primary-replica/commit-sent
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
  - at: 12s
    on: primary-replica/commit-sent
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
  - at: 15s
    on: primary-replica/commit-sent
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
  - at: 18s
    fault: { terminate: { node: any, down: 100ms..500ms } }
