about: The leader crashes in the middle of long work, and is replaced as fast as ever.
nodes: 3
lasts: 10s
clients: 5
think: 10ms
objects: [register, register, counter]
workloads: [long-work, primary-replica]
promises: { leaderless_max: 2500ms }
faults:
  - at: 3s
    fault: { pause-leader: { lasts: 5s } }
  - at: 3600ms..4s
    fault: { kill-leader: { mode: process, down: 5s } }
