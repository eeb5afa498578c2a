about: A node's disk is full while it leads some shards of a cache on disk, which keeps its newest keys.
nodes: 5
lasts: 6s
clients: 1
think: 200ms
objects: [register]
workloads: [eviction]
knobs: { shard_count: 2, heartbeat_us: 20000, segment_size: 262144, log_size_max: 10485760, request_timeout: 3s, client_timeout: 4500ms, link: { latency_us: 5000 } }
settings: { voters: 5 }
faults:
  - at: 1300ms..1900ms
    fault: { disk-full: { node: any, lasts: 4s } }
