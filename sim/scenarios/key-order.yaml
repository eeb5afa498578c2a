about: The nodes order pipelined commands only by key, and each key still sees its commands in turn.
nodes: 3
lasts: 2s
clients: 1
think: 200ms
objects: [register]
workloads: [key-order]
knobs: { shard_count: 4, pipelines: true, counters: true, link: { latency_us: 2000 } }
