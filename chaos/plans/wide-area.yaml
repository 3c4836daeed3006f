about: run three regions and a worker behind NAT, kill leaders and cut off a region
scenarios: [S18]
# The distant worker opens a job last. Each host must outlast the first rebalancing, or the worker gets pages only by chance.
pages: 100
steps:
  # The voters are 200 to 280 ms apart, and the worker is 460 to 540 ms from them.
  - uplink: {node: n1, delay: 35ms, jitter: 10ms}
  - uplink: {node: n2, delay: 55ms, jitter: 10ms}
  - uplink: {node: n3, delay: 75ms, jitter: 10ms, kilobits: 8000}
  - join-behind-nat:
  - call: {edge: it}
  - uplink: {node: edge, delay: 180ms, jitter: 20ms, kilobits: 500}
  - steady: 15s
  - expect: pages
  - kill: leader
  - expect: another-leader
  - start: it
  - expect: whole
  - kill: queue-leader
  - expect: writes
  - start: it
  - expect: whole
  - cut: [leader, others]
  - wait: 8s
  - expect: writes
  - heal:
  - expect: whole
