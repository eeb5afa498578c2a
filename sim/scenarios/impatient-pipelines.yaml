about: Leaders are killed again and again, while clients write the same keys in pipelines.
nodes: 5
lasts: 30s
clients: 1
think: 50ms
objects: [register]
knobs: { shard_count: 1, client_timeout: 4s, request_timeout: 200ms, pipelines: true, disk_slowness: 40, link: { latency_us: 5000 } }
faults:
  - at: 1s..1500ms
    times: 28
    every: 1s
    fault: { kill-leader: { mode: process, down: 300ms..500ms } }
