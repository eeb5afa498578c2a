about: Leaders refuse some reads of a slice; who reads a key twice is told of no older state.
nodes: 3
lasts: 4s
clients: 1
think: 200ms
objects: [register]
knobs: { shard_count: 2, counters: true, buggify: [node/key-by-key] }
