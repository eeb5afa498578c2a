about: One node at a time crashes, stalls or is cut off during commits, and clients of the others do not notice.
nodes: 3
lasts: 20s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, cached-bank, stalls]
knobs: { client_timeout: 10s, request_timeout: 1800ms, link: { latency_us: 3000 } }
faults:
  - at: 2s
    times: 6
    every: 1500ms
    on: primary-replica/reply-held
    fault: { kill-leader: { death: process, down: 100ms..700ms } }
  - at: 11s
    times: 3
    every: 1500ms
    on: primary-replica/commit-decided
    fault: { pause-leader: { lasts: 600ms..2s } }
  - at: 16s
    times: 2
    every: 1500ms
    on: primary-replica/keys-marked
    fault: { isolate-leader: { lasts: 600ms..2s } }
