about: Scripts are loaded and flushed, and settings changed, while the links of the placement leader break.
nodes: 3
lasts: 28s
clients: 1
think: 500ms
objects: [register]
workloads: [redis-port, one-failure]
knobs: { client_timeout: 10s }
faults:
  - { at: 2s, fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 4s } } }
  - { at: 12s, fault: { partition: { cut: { pair: [node-2, node-3] }, lasts: 4s } } }
  - { at: 22s, fault: { partition: { cut: { pair: [node-3, node-1] }, lasts: 4s } } }
