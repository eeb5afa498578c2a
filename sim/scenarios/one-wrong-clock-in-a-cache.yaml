about: One node's clock is a day ahead, later a day behind; no key of a cache expires early.
nodes: 3
lasts: 7s
clients: 1
think: 200ms
objects: [register]
workloads: [primary-replica, expiries]
faults:
  - at: 2s..3s
    fault: { clock-jump: { node: node-1, by_ms: 86400000 } }
  - at: 4s..5s
    fault: { clock-jump: { node: node-1, by_ms: -172800000 } }
