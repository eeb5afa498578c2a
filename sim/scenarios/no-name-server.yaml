about: Nodes go by host names, and all lose power while no name server answers; they need none.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
knobs: { names: true }
promises: { silence_max: 2s }
faults:
  - at: 2s
    fault: { names: { answers: silent, lasts: 10s } }
  - at: 3s..4s
    times: 2
    every: 4s
    fault: { kill-all: { tearing: shuffled, down: 200ms } }
