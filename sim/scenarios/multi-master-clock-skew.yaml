about: Multi-master replicas take writes while their clocks are hours apart.
nodes: 3
lasts: 6s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
faults:
  - at: 1s..1.5s
    fault: { clock-jump: { node: node-1, by_ms: 7200000 } }
  - at: 2s..2.5s
    fault: { clock-jump: { node: node-2, by_ms: -3600000 } }
  - at: 3s..3.5s
    fault: { clock-freeze: { node: node-3, lasts: 2s } }
  - at: 4s..4.5s
    fault: { clock-jump: { node: node-1, by_ms: -7200000 } }
