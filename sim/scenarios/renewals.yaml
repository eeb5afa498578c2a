about: Keys that have just ended are deleted and set again in one pipeline; leaders change meanwhile.
nodes: 3
lasts: 12s
clients: 2
think: 50ms
objects: [register, counter]
knobs: { shard_count: 4, renewals: true }
faults:
  - at: 2s..3s
    times: 3
    every: 3s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
