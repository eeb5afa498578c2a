about: A multi-master replica stops while writes wait for its disk, and finds them after the restart.
nodes: 3
lasts: 12s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
knobs: { heartbeat_us: 20000, request_timeout: 150ms }
faults:
  - { at: 2s, times: 3, every: 3s, fault: { disk-stall: { node: node-2, stall: 200ms, lasts: 500ms } } }
  - { at: 2050ms, times: 3, every: 3s, fault: { slow-link: { from: node-2, to: node-1, latency: 1100ms, lasts: 1500ms } } }
  - { at: 2050ms, times: 3, every: 3s, fault: { terminate: { node: node-2, down: 1800ms } } }
