about: A node misses a FLUSHALL while it is stopped, and returns with a disk tier that has the flushed keys.
nodes: 3
lasts: 1s
clients: 1
think: 100ms
objects: [register]
workloads: [warm-restart]
knobs: { cache_disk: true }
faults: []
