about: A deposed Raft leader truncates many entries, and crashes before it has received as many new ones.
nodes: 3
lasts: 12s
clients: 40
think: 150ms
objects: [register]
objects_times: 20
workloads: [raft]
faults:
  - at: 1.5s
    times: 3
    every: 3.5s
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s
    times: 3
    every: 3.5s
    fault: { partition: { cut: { outbound: node-1 }, lasts: 1.2s } }
  - at: 2.2s
    times: 3
    every: 3.5s
    fault: { disk-stall: { node: node-1, stall: 200ms, lasts: 800ms } }
  - at: 2.6s..2.9s
    times: 3
    every: 3.5s
    fault: { kill: { node: node-1, mode: process, down: 400ms } }
