about: crawl for ten minutes with 250 ms between the voters, without an election
steps:
  - uplink: {node: everybody, delay: 60ms, jitter: 5ms}
  - steady: 10m
  - expect: pages
