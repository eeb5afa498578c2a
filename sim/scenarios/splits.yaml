about: Key ranges split one key at a time under reads, writes and scans, while nodes crash and links break.
nodes: 4
lasts: 15s
clients: 1
think: 100ms
objects: [register]
workloads: [paxos-keyspaces, paxos-commands, splits]
knobs:
  link: { latency_us: 2000 }
  buggify: [node/key-by-key]
faults:
  - at: 3s..4s
    times: 5
    every: 2s
    fault: { kill: { node: any, mode: process, down: 300ms } }
  - at: 5s..8s
    fault: { partition: { cut: { halves: [any] }, lasts: 1.5s } }
  - at: 9s..13s
    fault: { kill-all: { tearing: shuffled, down: 200ms } }
