about: One node misses a replica's restart and promotes its earlier process, and the copy is kept.
nodes: 5
lasts: 4s
clients: 1
think: 200ms
objects: [register]
knobs: { heartbeat_us: 20000 }
faults:
  - at: 1500ms
    fault: { terminate: { node: node-4, down: 200ms } }
  # The link is up by now, so no relay replaces it, but it has carried no heartbeat.
  - at: 1735ms
    fault: { partition: { cut: { pair: [node-5, node-4] }, lasts: 1400ms } }
  - at: 2200ms
    fault: { partition: { cut: { outbound: node-3 }, lasts: 500ms } }
  - at: 2340ms
    fault: { partition: { cut: { outbound: node-4 }, lasts: 310ms } }
