about: A disk reports flushes that it has not done, and loses power; its node must not vote on.
nodes: 3
lasts: 10s
clients: 5
think: 5ms
objects: [journal, register, counter, text]
# All clients may be at the fenced node, and must give up on it well within the promise.
knobs: { client_timeout: 500ms }
promises: { silence_max: 2s }
faults:
  - at: 2s..3s
    fault: { lost-flush: { node: node-3, lasts: 100ms, tearing: lose-all, down: 1s } }
