about: A node loses packets, then a link, and then it crashes. No copy on another node is given up.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, primary-replica, bursts]
knobs: { client_timeout: 10s, request_timeout: 1800ms }
settings: { clients_times: 4 }
faults:
  - at: 1500ms
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 2s
    fault: { network: { faults: { latency_us: 1000, loss_ppm: 200000 }, lasts: 2s } }
  - at: 4s
    fault: { network: { faults: { latency_us: 3000, reset_ppm: 10000 }, lasts: 2s } }
  - at: 8s
    fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 3s } }
  - at: 9500ms..10500ms
    fault: { kill: { node: node-1, mode: process, down: 500ms } }
