about: Of reads in one pipeline a leader answers some and a replica others; none goes back in time.
nodes: 3
lasts: 3s
clients: 1
think: 200ms
objects: [register]
knobs: { shard_count: 1, counters: true, replica_readers: 3, buggify: [node/first-gives-up], link: { latency_us: 600 } }
