about: partition the leader from the other nodes, but not from clients
scenarios: [S11]
rounds: 2
steps:
  - cut: [leader, others]
  - wait: 5s
  - expect: writes
  - heal:
  - expect: whole
