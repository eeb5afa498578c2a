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
  - at: 1500ms
    times: 10
    every: 400ms
    on: primary-replica/reply-held
    fault: { slow-link: { from: node-1, to: node-2, latency: 800ms, lasts: 30ms } }
  - at: 1600ms
    times: 10
    every: 400ms
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 6s
    times: 3
    every: 2s
    on: resharding/seal-proposed
    fault: { kill: { node: node-1, mode: process, down: 100ms..400ms } }
