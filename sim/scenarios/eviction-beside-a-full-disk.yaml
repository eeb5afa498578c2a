about: One replica's disk is full while others are cut off, and a cache on disk keeps its newest keys.
nodes: 5
lasts: 6s
clients: 1
think: 200ms
objects: [register]
workloads: [eviction, stalls, untouched-keys]
knobs: { shard_count: 2, heartbeat_us: 20000, segment_size: 262144, log_size_max: 10485760, chunk_size: 4096, request_timeout: 3s, client_timeout: 4500ms, link: { latency_us: 5000 } }
settings: { voters: 5, clients_times: 2 }
faults:
  - at: 1300ms..1900ms
    fault: { disk-full: { node: node-4, lasts: 4s } }
  - at: 1500ms
    times: 6
    every: 680ms
    fault: { partition: { cut: { outbound: any }, lasts: 330ms } }
