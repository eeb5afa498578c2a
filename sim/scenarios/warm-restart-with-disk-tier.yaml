about: A stopped node misses a FLUSHALL, and returns with the flushed keys in its disk tier.
nodes: 3
lasts: 1s
clients: 1
think: 100ms
objects: [register]
workloads: [warm-restart]
knobs: { cache_disk: true }
faults: []
