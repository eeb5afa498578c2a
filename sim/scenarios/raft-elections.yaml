about: Raft leaders with unreplicated entries are replaced and restart; later they are elected again.
nodes: 3
lasts: 15s
clients: 48
think: 2s
objects: [counter]
objects_times: 8
workloads: [raft]
knobs:
  shard_count: 8
  link: { latency_us: 5000 }
faults:
  - at: 2s
    times: 3
    every: 2s
    fault: { partition: { cut: { outbound: any }, lasts: 700ms } }
  - at: 2.9s
    times: 3
    every: 2s
    fault: { kill-all: { tearing: keep-all, down: 50ms } }
  - at: 8s
    fault: { kill: { node: node-3, mode: process, down: 6.5s } }
  - at: 8s
    fault: { disk-stall: { node: node-1, stall: 40ms, lasts: 6s } }
  - at: 9.5s
    times: 2
    every: 2.5s
    fault: { kill: { node: node-2, mode: process, down: 800ms } }
