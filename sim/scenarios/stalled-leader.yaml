about: Others apply what a leader with a slow disk lacks names for; nobody reads an older state.
nodes: 3
lasts: 10s
clients: 32
think: 40ms
objects: [register]
objects_times: 12
knobs: { replica_readers: 16, buggify: [node/shelve-all] }
faults:
  - at: 1500ms
    fault: { disk-stall: { node: node-1, stall: 40ms, lasts: 8s } }
  - at: 1s
    times: 3
    every: 3s
    fault: { transfer-leader: { to: node-1 } }
