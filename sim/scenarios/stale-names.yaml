about: Nodes go by host names, and all move; for a while name servers tell the old addresses.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
knobs: { names: true }
promises: { silence_max: 6s }
faults:
  - at: 2s
    fault: { names: { answers: stale, lasts: 2s..3s } }
  - at: 2100ms..2500ms
    fault: { new-addresses: { down: 200ms, shuffled: false } }
