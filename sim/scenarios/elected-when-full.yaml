about: A small log is full of large open entries, and whoever is elected writes them all again.
nodes: 3
lasts: 8s
clients: 24
think: 400ms
objects: [register]
knobs:
  segment_size: 262144
  log_size_max: 5242880
  padding: 200000
  disk_slowness: 40
  client_timeout: 300ms
  request_timeout: 100ms
faults:
  - at: 1s
    fault: { transfer-leader: { to: node-1 } }
  - at: 1500ms
    fault: { disk-stall: { node: node-2, stall: 4s, lasts: 4s } }
  - at: 1500ms
    fault: { disk-stall: { node: node-3, stall: 4s, lasts: 4s } }
