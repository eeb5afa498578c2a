about: Nodes drop the changes in hash slots that no client tracks, while their links are reset.
nodes: 3
lasts: 6s
clients: 2
think: 20ms
objects: [register, counter]
workloads: [tracking]
knobs: { shard_count: 4, link: { latency_us: 10000 }, buggify: [node/key-by-key] }
faults:
  - at: 1s..3s
    times: 2
    every: 2s
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 2s..4s
    fault: { pause: { node: any, lasts: 100ms..900ms } }
