about: Pipelines write one counter and read the others, and the reads keep their place.
nodes: 3
lasts: 2s
clients: 1
think: 200ms
objects: [register]
knobs: { shard_count: 4, counters: true, link: { latency_us: 2000 } }
