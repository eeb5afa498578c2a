about: Keys end all the time, by clocks that agree; none is served a moment too long, whoever leads.
nodes: 3
lasts: 6s
clients: 2
think: 100ms
objects: [register]
knobs: { timed_keys: 8 }
faults:
  - at: 3s..4s
    fault: { kill-leader: { mode: process, down: 500ms } }
