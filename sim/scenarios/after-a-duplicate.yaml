about: Writes are evaluated on top of a second copy of an earlier write, which then has no effect.
nodes: 3
lasts: 6s
clients: 24
think: 1500ms
objects: [counter, counter, text]
knobs: { client_timeout: 4s, request_timeout: 3s }
faults:
  - at: 700ms
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s
    fault: { disk-stall: { node: node-2, stall: 1900ms, lasts: 1900ms } }
  - at: 2s
    fault: { disk-stall: { node: node-3, stall: 1900ms, lasts: 1900ms } }
