about: A link breaks while its ends hand over cache shards, and each shard keeps both copies.
nodes: 3
lasts: 9s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, swaps]
knobs: { shard_count: 1, heartbeat_us: 20000, client_timeout: 10s, request_timeout: 1800ms, link: { latency_us: 2000 } }
faults:
  - at: 1500ms
    fault: { kill: { node: node-3, mode: process, down: 600ms } }
  - at: 2100ms
    on: primary-replica/handover-planned
    delay: 1ms
    fault: { partition: { cut: { pair: [node-1, node-3] }, lasts: 6s } }
