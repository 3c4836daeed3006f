about: the quick share of `wide-area`, and a link between two voters that stays down
pages: 10
steps:
  - uplink: {node: everybody, delay: 35ms, jitter: 5ms, kilobits: 8000}
  - expect: writes
  - cut: [leader, follower]
  - wait: 5s
  - expect: whole
