about: Scripts and settings of the Redis port hold on all nodes while leaders crash.
nodes: 3
lasts: 10s
clients: 1
think: 200ms
objects: [register]
workloads: [redis-port]
knobs: { shard_count: 2 }
faults:
  - at: 2s..4s
    times: 2
    every: 3s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
