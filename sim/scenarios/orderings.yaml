about: Reads of several keys race with writes, over links whose latency varies.
nodes: 3
lasts: 6s
clients: 1
think: 500ms
objects: [register]
workloads: [orderings]
knobs: { shard_count: 4, link: { latency_us: 100, tail_ppm: 20000, tail_us: 5000 } }
faults: []
