about: One of three servers with two members crashes, stalls or is cut off; clients do not notice.
nodes: 6
lasts: 19s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, swaps, cached-bank]
settings: { members: 2 }
knobs: { shard_count: 2, client_timeout: 10s, request_timeout: 1800ms }
faults:
  - at: 3s..3500ms
    fault: { kill-leader: { mode: process, down: 500ms..2s } }
  - at: 9s
    fault: { pause-leader: { lasts: 500ms..2s } }
  - at: 15s
    fault: { isolate-leader: { lasts: 500ms..2s } }
