about: Each way takes twenty milliseconds, as between cities.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
faults:
  - at: 1s..2s
    fault: { network: { faults: { latency_us: 20000 }, lasts: 8s } }
