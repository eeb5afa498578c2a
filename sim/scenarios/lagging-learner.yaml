about: A shard and a full cache move to a node whose disk stalls, and `default` keeps serving.
nodes: 4
lasts: 12s
clients: 4
think: 20ms
objects: [register, register, counter]
workloads: [eviction]
knobs: { retained: 16, history: 64, padding: 4000, segment_size: 262144, log_size_max: 10485760, client_timeout: 300ms }
settings: { voters: 3 }
promises: { silence_max: 700ms }
faults:
  - at: 1s
    fault: { drain: { node: node-4, lasts: 4s } }
  - at: 5s
    fault: { move-shard: { voters: [node-1, node-2, node-4] } }
  - at: 5s..5100ms
    fault: { disk-stall: { node: node-4, stall: 900ms, lasts: 6s } }
