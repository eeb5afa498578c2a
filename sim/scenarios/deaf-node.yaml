about: What is sent to one node is lost, what it sends arrives; it must not depose anybody for ever.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s }
faults:
  - at: 2s..3s
    fault: { partition: { cut: { inbound: node-1 }, lasts: 2s } }
  - at: 6s..7s
    fault: { partition: { cut: { inbound: node-2 }, lasts: 2s } }
