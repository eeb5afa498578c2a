about: A small log fills up with what nobody can apply while the disks of both followers hang.
nodes: 3
lasts: 8s
clients: 64
think: 200ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs:
  segment_size: 262144
  log_size_max: 5242880
  padding: 20000
  memory_bytes: 8192
  client_timeout: 300ms
  request_timeout: 100ms
  buggify: [node/hasty-checkpoint]
faults:
  - at: 700ms
    fault: { transfer-leader: { to: node-1 } }
  - at: 1s
    fault: { disk-stall: { node: node-2, stall: 5s, lasts: 5s } }
  - at: 1s
    fault: { disk-stall: { node: node-3, stall: 5s, lasts: 5s } }
