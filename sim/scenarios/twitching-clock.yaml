about: A wall clock is ahead whenever expiry looks at it, while keys that are about to end are renewed.
nodes: 1
lasts: 26s
clients: 1
think: 500ms
objects: [register]
knobs: { shard_count: 4, renewals: true }
# The expiry task runs when the process clock reaches a multiple of 50 ms.
faults:
  - at: 999900us
    times: 500
    every: 50ms
    fault: { clock-jump: { node: node-1, by_ms: 8 } }
  - at: 1000020us
    times: 500
    every: 50ms
    fault: { clock-jump: { node: node-1, by_ms: -8 } }
