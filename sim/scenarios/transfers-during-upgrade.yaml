about: The same as `transfers`, during an upgrade from cluster version 5.
nodes: 3
lasts: 6s
clients: 1
think: 100ms
objects: [register]
workloads: [transfers]
knobs: { link: { latency_us: 3000 }, buggify: [node/key-by-key] }
settings: { cluster_version: 5 }
faults:
  - at: 2s..3s
    times: 2
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
