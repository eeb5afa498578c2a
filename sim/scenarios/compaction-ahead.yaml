about: A large log is two thirds full and written over; no write waits for room.
nodes: 3
lasts: 60s
clients: 5
think: 70ms
objects: [register]
objects_times: 800
knobs: { shard_count: 2, segment_size: 262144, log_size_max: 16777216, padding: 30000, memory_bytes: 65536 }
promises: { room: at-once }
