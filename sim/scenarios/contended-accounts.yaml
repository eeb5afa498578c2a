about: Many clients contend for a few keys across shards, and none of them starves.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [bank, one-failure]
knobs: { shard_count: 2, link: { latency_us: 5000 }, client_timeout: 5s }
settings: { clients_times: 8 }
faults:
  - at: 1s
    fault: { pause: { node: any, lasts: 100ms } }
