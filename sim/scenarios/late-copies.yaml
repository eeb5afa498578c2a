about: What a node sends is held up for more than a second, again and again; pipelines keep their order.
nodes: 3
lasts: 24s
clients: 40
think: 100ms
objects: [text, text]
knobs: { client_timeout: 4s, request_timeout: 3s, pipelines: true }
faults:
  - at: 1000ms..1300ms
    fault: { partition: { cut: { outbound: node-1 }, lasts: 1600ms } }
  - at: 3500ms..3800ms
    fault: { partition: { cut: { outbound: node-2 }, lasts: 1600ms } }
  - at: 6000ms..6300ms
    fault: { partition: { cut: { outbound: node-3 }, lasts: 1600ms } }
  - at: 8500ms..8800ms
    fault: { partition: { cut: { outbound: node-1 }, lasts: 1600ms } }
  - at: 11000ms..11300ms
    fault: { partition: { cut: { outbound: node-2 }, lasts: 1600ms } }
  - at: 13500ms..13800ms
    fault: { partition: { cut: { outbound: node-3 }, lasts: 1600ms } }
  - at: 16000ms..16300ms
    fault: { partition: { cut: { outbound: node-1 }, lasts: 1600ms } }
  - at: 18500ms..18800ms
    fault: { partition: { cut: { outbound: node-2 }, lasts: 1600ms } }
  - at: 21000ms..21300ms
    fault: { partition: { cut: { outbound: node-3 }, lasts: 1600ms } }
