about: One node at a time crashes, stalls or is cut off during commits; other clients do not notice.
nodes: 3
lasts: 16s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, cached-bank, stalls]
knobs: { heartbeat_us: 20000, client_timeout: 10s, request_timeout: 1800ms, link: { latency_us: 3000 } }
faults:
  - at: 1500ms
    times: 5
    every: 1600ms
    on: primary-replica/reply-held
    fault: { kill-leader: { mode: process, down: 100ms..400ms } }
  - at: 2300ms
    times: 5
    every: 1600ms
    on: primary-replica/commit-decided
    fault: { kill-leader: { mode: process, down: 100ms..400ms } }
  - at: 10s
    times: 2
    every: 2s
    on: primary-replica/commit-sent
    fault: { pause-leader: { lasts: 300ms..900ms } }
  - at: 11s
    times: 2
    every: 2s
    on: primary-replica/keys-marked
    fault: { isolate-leader: { lasts: 300ms..900ms } }
