about: New leaders get writes to keys that the entries of their predecessors are about to change or lock.
nodes: 3
lasts: 10s
clients: 1
think: 500ms
objects: [register]
workloads: [bank]
knobs: { shard_count: 2, heartbeat_us: 20000, client_timeout: 4s, request_timeout: 2s, segment_size: 65536, disk_slowness: 40, link: { latency_us: 5000 }, buggify: [node/key-by-key] }
settings: { clients_times: 4 }
faults:
  - at: 1s..1200ms
    times: 12
    every: 700ms
    fault: { kill-leader: { mode: process, down: 200ms..300ms } }
