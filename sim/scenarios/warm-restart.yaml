about: Nodes stop and return in overlapping orders. A planned restart of all must keep every key.
nodes: 3
lasts: 5s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica, cached-bank, warm-restart]
faults:
  - at: 1s..1.2s
    times: 2
    every: 2s
    fault: { terminate: { node: node-1, down: 300ms..1.5s } }
  - at: 1s..1.2s
    times: 2
    every: 2s
    fault: { terminate: { node: node-2, down: 300ms..1.5s } }
  - at: 1s..1.4s
    times: 2
    every: 2s
    fault: { terminate: { node: any, down: 300ms..1.5s } }
