about: Clients give up on pipelines of transactions and writes, whose commands must keep their order.
nodes: 3
lasts: 8s
clients: 1
think: 200ms
objects: [register]
workloads: [pipelines, stalls]
knobs: { shard_count: 4, link: { latency_us: 2000 } }
settings: { patience_ms: 12, clients_times: 4 }
faults: []
