about: A client that disconnects while it is blocked takes no job.
nodes: 3
lasts: 10s
clients: 1
think: 200ms
objects: [register]
workloads: [queues]
knobs: { shard_count: 4, link: { latency_us: 500 }, client_timeout: 1s }
