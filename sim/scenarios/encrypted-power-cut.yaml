about: All disks are encrypted and compressed, and everybody loses power.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
knobs: { encrypt: true, compress: true, padding: 1000 }
faults:
  - at: 3s..4s
    fault: { kill-all: { tearing: prefix, down: 500ms } }
  - at: 7s..8s
    fault: { kill-leader: { mode: { power: shuffled }, down: 500ms } }
