about: exhaust the leader's file descriptors
scenarios: [S10]
steps:
  - no-descriptors: leader
  - wait: 10s
  - expect: writes
  - kill: it
  - start: it
  - expect: whole
