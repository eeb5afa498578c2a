about: Clients write over a small log faster than it gives room back; they wait, and none is refused.
nodes: 3
lasts: 6s
clients: 8
think: 2ms
objects: [register]
objects_times: 200
knobs: { shard_count: 2, segment_size: 262144, log_size_max: 6291456, padding: 28000, memory_bytes: 65536, pipelines: true }
promises: { free_space: in-time }
