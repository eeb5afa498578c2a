about: Large values come and go; memory that is not counted any more is given back.
nodes: 3
lasts: 4s
clients: 3
think: 200ms
objects: [register, register, register, register]
knobs: { padding: 400000, segment_size: 4194304 }
faults:
  - at: 2s..3s
    fault: { kill: { node: any, mode: process, down: 300ms } }
