about: One of six nodes is lost and returns; others fail while the rebalancer moves its replicas.
nodes: 6
lasts: 16s
clients: 3
think: 30ms
objects: [register, counter, text]
workloads: [rebalancer, primary-replica, paxos-keyspaces, multi-master]
faults:
  - at: 2s..3s
    fault: { partition: { cut: { halves: [node-2] }, lasts: 9s } }
  - at: 6s..9s
    fault: { kill: { node: any, mode: process, down: 500ms } }
  - at: 13s..15s
    fault: { kill: { node: any, mode: process, down: 1s } }
