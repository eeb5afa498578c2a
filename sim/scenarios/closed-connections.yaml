about: Clients close their connections in the middle of pipelines, whose writes keep their order.
nodes: 3
lasts: 6s
clients: 1
think: 200ms
objects: [register]
workloads: [guarantees, key-order]
knobs: { shard_count: 3, buggify: [node/key-by-key], link: { latency_us: 2000 } }
faults: []
