about: A node that was away is sent two states in a row, and dies soon after.
nodes: 3
lasts: 12s
clients: 4
think: 10ms
objects: [register, register, register, register, counter, text]
knobs: { history: 0, segment_size: 4194304, buggify: [node/short-tail, node/sent-twice] }
faults:
  - at: 1s..1200ms
    times: 3
    every: 3s
    fault: { kill: { node: node-2, mode: process, down: 800ms } }
  - at: 2800ms..3200ms
    times: 3
    every: 3s
    fault: { kill: { node: node-2, mode: process, down: 10ms } }
