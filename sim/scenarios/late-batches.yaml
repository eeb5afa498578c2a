about: A replaced primary gets its shards back while its old batches are still on their way.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [appends, primary-replica]
knobs: { heartbeat_us: 20000 }
faults:
  - at: 2000ms
    times: 2
    every: 4800ms
    fault: { slow-link: { from: node-1, to: node-3, latency: 800ms..1100ms, lasts: 150ms } }
  - at: 2100ms
    times: 2
    every: 4800ms
    on: primary-replica/reply-held
    fault: { pause: { node: node-1, lasts: 400ms } }
  - at: 3600ms
    times: 2
    every: 4800ms
    fault: { slow-link: { from: node-2, to: node-1, latency: 800ms..1100ms, lasts: 150ms } }
  - at: 3700ms
    times: 2
    every: 4800ms
    on: primary-replica/reply-held
    fault: { pause: { node: node-2, lasts: 400ms } }
  - at: 5200ms
    times: 2
    every: 4800ms
    fault: { slow-link: { from: node-3, to: node-2, latency: 800ms..1100ms, lasts: 150ms } }
  - at: 5300ms
    times: 2
    every: 4800ms
    on: primary-replica/reply-held
    fault: { pause: { node: node-3, lasts: 400ms } }
