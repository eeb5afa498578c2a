about: A log is two thirds full and written over; no write waits for room.
nodes: 3
lasts: 60s
clients: 5
think: 40ms
objects: [register]
objects_times: 1000
knobs: { shard_count: 2, segment_size: 262144, log_size_max: 8388608, padding: 11000, memory_bytes: 65536 }
promises: { free_space: at-once }
