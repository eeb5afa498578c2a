about: Pipelines and backups see the writes of a connection in their order, across shards and keyspaces.
nodes: 3
lasts: 7s
clients: 1
think: 200ms
objects: [register]
workloads: [sequences]
knobs: { link: { latency_us: 2000 } }
faults:
  - at: 4s..5s
    times: 2
    every: 1s
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
