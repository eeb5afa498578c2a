about: Thirty clients without a pause, and one node cuts all its connections, again and again.
nodes: 3
lasts: 5s
clients: 30
think: 1ms
objects: [register, register, register, register, register, register, counter, counter, text]
promises: { silence_max: 300ms }
faults:
  - at: 1s
    times: 4
    every: 1s
    fault: cut-clients
