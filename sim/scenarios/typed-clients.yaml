about: Clients use gRPC, REST and RESP on the same keys while leaders are killed and cut off.
nodes: 3
lasts: 12s
clients: 2
think: 20ms
objects: [register, register, text, lock]
workloads: [typed-clients, primary-replica, paxos-keyspaces, multi-master]
faults:
  - at: 1.5s..2s
    times: 2
    every: 6s
    fault: { kill-leader: { mode: process, down: 300ms..900ms } }
  - at: 4s..4.5s
    fault: { isolate-leader: { lasts: 2.5s } }
  - at: 10s..10.5s
    fault: { partition: { cut: { halves: [any] }, lasts: 1s } }
