about: The followers' disks stall for longer than a node waits before it sends a write again.
nodes: 3
lasts: 6s
clients: 8
think: 100ms
objects: [text, counter, register]
knobs: { client_timeout: 4s, request_timeout: 3s }
faults:
  - at: 700ms
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s
    fault: { disk-stall: { node: node-2, stall: 1500ms, lasts: 1500ms } }
  - at: 2s
    fault: { disk-stall: { node: node-3, stall: 1500ms, lasts: 1500ms } }
