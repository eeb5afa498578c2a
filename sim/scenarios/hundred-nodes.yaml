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
  - { at: 16s, fault: { kill: { node: node-1, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-4, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-7, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-10, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-13, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-16, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-19, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-22, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-25, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-28, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-31, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-34, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-37, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-40, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-43, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-46, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-49, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-52, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-55, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-58, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-61, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-64, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-67, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-70, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-73, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-76, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-79, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-82, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-85, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-88, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-91, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-94, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-97, death: { power: lose-all }, down: 13s } } }
  - { at: 16s, fault: { kill: { node: node-100, death: { power: lose-all }, down: 13s } } }
