about: Blocking pops deliver each job once while nodes crash.
nodes: 3
lasts: 14s
clients: 1
think: 200ms
objects: [register]
workloads: [queues]
knobs: { shard_count: 4, link: { latency_us: 10000 }, client_timeout: 5s, request_timeout: 4s }
faults:
  - at: 2s..3s
    times: 5
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..900ms } }
