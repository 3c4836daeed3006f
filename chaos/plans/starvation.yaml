about: throttle the leader to 5% CPU
scenarios: [S9]
steps:
  - starve: leader
  - wait: 10s
  - expect: writes
  - feed: it
  - expect: whole
