about: A cache fills its budget. It keeps the keys without a TTL, and deletes must make room.
nodes: 3
lasts: 1s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica-commands, capacity]
