about: A leader is cut off with transactions under way; of two in a pipeline none goes back in time.
nodes: 3
lasts: 5s
clients: 1
think: 200ms
objects: [register]
knobs: { shard_count: 1, counters: true, request_timeout: 3s, client_timeout: 4s }
faults:
  - at: 1s..1200ms
    times: 3
    every: 1300ms
    fault: { isolate-leader: { lasts: 800ms..900ms } }
