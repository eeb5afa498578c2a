about: All processes are killed at the same moment, twice.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
faults:
  - at: 3s
    fault: { kill: { node: node-1, mode: process, down: 1s } }
  - at: 3s
    fault: { kill: { node: node-2, mode: process, down: 1s } }
  - at: 3s
    fault: { kill: { node: node-3, mode: process, down: 1s } }
  - at: 7s
    fault: { kill: { node: node-1, mode: process, down: 1s } }
  - at: 7s
    fault: { kill: { node: node-2, mode: process, down: 1s } }
  - at: 7s
    fault: { kill: { node: node-3, mode: process, down: 1s } }
