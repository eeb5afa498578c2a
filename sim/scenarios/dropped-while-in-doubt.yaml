about: Caches are dropped while the replies to their writes are delayed.
nodes: 3
lasts: 14s
clients: 1
think: 500ms
objects: [register]
workloads: [primary-replica]
knobs: { client_timeout: 5s, request_timeout: 3s }
settings: { clients_times: 8 }
faults:
  - at: 1s..2s
    times: 12
    every: 1s
    on: primary-replica/reply-held
    delay: 300us
    fault: { pause: { node: any, lasts: 700ms..900ms } }
