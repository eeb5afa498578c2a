about: Nodes return to a full cache on disk while a shard cannot evict, and its newest keys stay.
nodes: 5
lasts: 8s
clients: 1
think: 200ms
objects: [register]
workloads: [eviction]
knobs: { shard_count: 1, heartbeat_us: 20000, segment_size: 262144, log_size_max: 10485760 }
settings: { voters: 5 }
faults:
  - { at: 1s, fault: { kill: { node: node-1, mode: process, down: 3500ms } } }
  - { at: 4s, fault: { kill: { node: node-5, mode: process, down: 1400ms } } }
  - { at: 4400ms, fault: { disk-stall: { node: node-3, stall: 2500ms, lasts: 2500ms } } }
