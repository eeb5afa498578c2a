about: "A cluster of one, killed and without power: its disk is all there is."
nodes: 1
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
faults:
  - at: 3s..4s
    fault: { kill: { node: node-1, mode: process, down: 300ms } }
  - at: 6s..7s
    fault: { kill: { node: node-1, mode: { power: shuffled }, down: 300ms } }
