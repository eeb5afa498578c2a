about: Nodes compute for longer than any timeout, also two at once, and every shard keeps its leader.
nodes: 3
lasts: 16s
clients: 3
think: 20ms
objects: [register, counter]
workloads: [long-work, primary-replica-commands]
faults:
  - at: 5s..6s
    times: 3
    every: 3s
    fault: { pause-leader: { lasts: 300ms..2s } }
  - at: 8s..9s
    times: 2
    every: 3s
    fault: { pause: { node: any, lasts: 300ms..2s } }
