about: A hundred nodes in three zones lose one zone until its placement voters are replaced.
nodes: 100
lasts: 23s
clients: 12
think: 100ms
objects: [register, register, counter, text]
workloads: [zones, primary-replica]
knobs: { shard_count: 64 }
promises: { leaderless_max: 3s }
faults:
  - at: 4s
    fault: { drain: { node: node-50, lasts: 1s } }
  - at: 8s..9s
    fault:
      partition:
        lasts: 13s
        cut:
          halves:
            [node-1, node-4, node-7, node-10, node-13, node-16, node-19, node-22, node-25,
             node-28, node-31, node-34, node-37, node-40, node-43, node-46, node-49, node-52,
             node-55, node-58, node-61, node-64, node-67, node-70, node-73, node-76, node-79,
             node-82, node-85, node-88, node-91, node-94, node-97, node-100]
