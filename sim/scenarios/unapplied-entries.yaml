about: New leaders get pipelined writes to keys that the entries of their predecessors are about to change.
nodes: 3
lasts: 12s
clients: 1
think: 20ms
objects: [register]
knobs: { shard_count: 1, client_timeout: 4s, request_timeout: 200ms, pipelines: true, rewrites: true, disk_slowness: 40, link: { latency_us: 5000 }, buggify: [node/key-by-key] }
faults:
  - at: 1s..1200ms
    times: 26
    every: 400ms
    fault: { transfer-leader: { to: any } }
