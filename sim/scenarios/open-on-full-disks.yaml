about: Devices fill up while more is open than the spare segments could hold once more.
nodes: 3
lasts: 8s
clients: 24
think: 400ms
objects: [register]
knobs:
  segment_size: 262144
  padding: 200000
  disk_slowness: 40
  client_timeout: 300ms
  request_timeout: 100ms
faults:
  - at: 1s
    fault: { transfer-leader: { to: node-1 } }
  - at: 1100ms
    fault: { disk-full: { node: node-3, lasts: 6s } }
  - at: 1400ms
    fault: { disk-full: { node: node-2, lasts: 6s } }
  - at: 1480ms
    fault: { disk-full: { node: node-1, lasts: 6s } }
  - at: 1500ms
    fault: { disk-stall: { node: node-2, stall: 4s, lasts: 4s } }
  - at: 1500ms
    fault: { disk-stall: { node: node-3, stall: 4s, lasts: 4s } }
