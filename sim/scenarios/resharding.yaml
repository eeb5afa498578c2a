about: Caches split and merge under transactions while one node at a time fails; clients do not notice.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, resharding, cached-bank, primary-replica-commands]
knobs:
  heartbeat_us: 20000
  client_timeout: 10s
  request_timeout: 1800ms
  link: { latency_us: 3000 }
faults:
  # Replies to node-1 are lost, so its writes are in doubt while the layout changes.
  - at: 1500ms
    times: 16
    every: 500ms
    fault: { slow-link: { from: node-2, to: node-1, latency: 100ms, lasts: 40ms } }
  - at: 1540ms
    times: 16
    every: 500ms
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 1750ms
    times: 16
    every: 500ms
    fault: { slow-link: { from: node-3, to: node-1, latency: 100ms, lasts: 40ms } }
  - at: 1790ms
    times: 16
    every: 500ms
    fault: { reset: { left: node-1, right: node-3 } }
  - at: 9500ms
    times: 2
    every: 1s
    on: resharding/seal-proposed
    fault: { kill: { node: node-1, mode: process, down: 100ms..400ms } }
