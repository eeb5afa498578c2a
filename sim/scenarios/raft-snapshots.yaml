about: A Raft follower needs a snapshot from a later term, and a node is killed just after the install.
nodes: 3
lasts: 7s
clients: 4
think: 10ms
objects: [register, counter]
workloads: [raft]
knobs: { history: 0, retained: 8 }
faults:
  - at: 1s
    fault: { kill-leader: { mode: process, down: 2s } }
  - at: 1s
    on: storage/snapshot-installed
    fault: { kill: { node: any, mode: process, down: 500ms } }
