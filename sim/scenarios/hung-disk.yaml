about: The disk of the leader answers nothing for three seconds, and has values; it hands over.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
knobs: { memory_bytes: 4096, padding: 6000, request_timeout: 3s, client_timeout: 4s }
promises: { silence_max: 1500ms, leaderless_max: 1s }
faults:
  - at: 1s
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s..3s
    fault: { disk-stall: { node: node-1, stall: 3s, lasts: 3s } }
  - at: 7s..8s
    fault: { disk-stall: { node: node-2, stall: 3s, lasts: 3s } }
