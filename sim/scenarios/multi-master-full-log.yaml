about: A multi-master keyspace fills the logs, and deletes must make room.
nodes: 3
lasts: 2s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master-commands, capacity]
knobs: { segment_size: 262144, log_size_max: 5242880 }
