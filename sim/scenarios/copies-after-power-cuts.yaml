about: After power cuts, two of four replicas need copies of a cache, and its shards soon have leaders.
nodes: 4
lasts: 14s
clients: 1
think: 300ms
objects: [register]
workloads: [eviction]
knobs: { shard_count: 1, heartbeat_us: 20000, segment_size: 262144, log_size_max: 10485760, buggify: [node/shelve-all] }
promises: { leaderless_max: 6s }
faults:
  - at: 2s
    times: 8
    every: 550ms
    on: eviction/follower-evicts
    fault: { kill-all: { tearing: prefix, down: 280ms } }
