about: A hundred nodes are balanced over three zones; one loses power until its voters are replaced.
nodes: 100
lasts: 30s
clients: 12
think: 100ms
objects: [register, register, counter, text]
workloads: [zones, primary-replica]
knobs: { shard_count: 64 }
promises: { leaderless_max: 3s }
faults:
  # The balance that ends the drain needs the zones of all nodes.
  - { at: 11s, fault: { drain: { node: node-50, lasts: 1s } } }
  - { at: 16s, fault: { kill: { node: node-1, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-4, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-7, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-10, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-13, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-16, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-19, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-22, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-25, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-28, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-31, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-34, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-37, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-40, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-43, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-46, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-49, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-52, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-55, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-58, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-61, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-64, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-67, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-70, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-73, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-76, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-79, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-82, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-85, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-88, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-91, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-94, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-97, mode: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-100, mode: { power: lose-all }, down: 13s } } }
