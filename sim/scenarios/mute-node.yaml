about: What one node sends is lost, what is sent to it arrives; if it leads it has to let go.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s }
faults:
  - at: 2s..3s
    fault: { partition: { cut: { outbound: node-1 }, lasts: 2s } }
  - at: 6s..7s
    fault: { partition: { cut: { outbound: node-2 }, lasts: 2s } }
